# For other projects: docs/guides/lint.md has the lines of their .pre-commit-config.yaml.
- id: lockdoctor-lint
  name: lockdoctor lint
  description: Find the code that leaks sessions and locks of etcd.
  entry: lockdoctor lint
  language: python
  language_version: python3.15 # not the Python that runs pre-commit, which may be older
  additional_dependencies: [".[lint]"]
  types_or: [go, python]
  exclude: (_test\.go|(^|/)test_[^/]*\.py)$
  require_serial: true
