# `make docs` builds the site into build/site, in one directory per version. It also works offline: no page loads an external resource.
site_name: lockdoctor
site_description: Find leaked etcd locks and orphaned leases, and release them safely
docs_dir: ..
site_dir: ../../build/site  # pages.py adds the version
exclude_docs: |
  /site/
  *.py
  /examples/go.*
hooks: [pages.py]
use_directory_urls: false

theme:
  name: material
  font: false  # the reader's own fonts; none from Google
  features: [navigation.sections, navigation.top, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: blue grey
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: blue grey

extra:
  version:
    provider: mike  # what the theme calls a list of versions beside the folder of each

plugins:
  - search
  - offline

markdown_extensions:
  - tables
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # anchors as on GitHub

validation:
  nav:
    omitted_files: ignore  # other pages link to them, such as those outside docs
  links:
    not_found: warn
    anchors: warn
    absolute_links: warn
    unrecognized_links: warn
