"""
Adapts the pages for mkdocs: they are written to be read in the repository.

The navigation is the index docs/README.md. Files outside docs that a page links to are added to the
site, under `repository`.
"""  # noqa: INP001  # a hook, no package

import json
import os.path
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).parents[2]
SITES = ROOT / "build" / "site"
"""One directory per version. When all are served, each page has a version selector."""

OUTSIDE = "repository"
CODE = re.compile(r"^```.*?^```$|`[^`\n]+`", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"(?<=\]\()(?!https?://|#)([^)#\s]+)")
ENTRY = re.compile(r"^## (.+)$|^- \[(.+?)\]\((.+?)\)", re.MULTILINE)
SHIM = "https://unpkg.com/iframe-worker/shim"
"""What the theme loads for a search without a web server; docs/site/worker.js does it here."""
VERSION = re.compile(r'^__version__ = "(.+)"$', re.MULTILINE)
LOADED = re.compile(r'<(?:script|img|iframe)[^>]+src="https?:|<link[^>]+stylesheet[^>]+"https?:')


def on_config(config: Any) -> Any:
    """Make the navigation from the index, and name the version."""
    (version,) = VERSION.findall((ROOT / "lockdoctor" / "__init__.py").read_text("utf-8"))
    config.site_name = f"lockdoctor {version}"
    config.site_dir = str(SITES / version)
    nav: list[dict[str, Any]] = [{"Contents": "README.md"}]
    for heading, title, page in ENTRY.findall((ROOT / "docs" / "README.md").read_text("utf-8")):
        if heading:
            nav.append({heading: []})
        else:
            next(iter(nav[-1].values())).append({title: page})
    config.nav = nav
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add what the pages link to outside docs, and what that links to."""
    worker = ROOT / "docs" / "site" / "worker.js"
    files.append(File.generated(config, "assets/worker.js", abs_src_path=str(worker)))
    waiting = [f"docs/{file.src_uri}" for file in files.documentation_pages()]
    while waiting:
        page = waiting.pop()
        for target in _targets(page):
            uri = _on_site(target)
            if uri.startswith(OUTSIDE) and files.get_file_from_path(uri) is None:
                if not (ROOT / target).is_file():
                    raise PluginError(f"{page} links to {target}, which is not there")
                files.append(File.generated(config, uri, abs_src_path=str(ROOT / target)))
                waiting += [target] if target.endswith(".md") else []
    return files


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """Point the links to the places on the site, and unescape pipes in tables' code spans."""
    uri = page.file.src_uri
    source = uri.removeprefix(f"{OUTSIDE}/") if uri.startswith(OUTSIDE) else f"docs/{uri}"

    def moved(link: re.Match[str]) -> str:
        return os.path.relpath(_on_site(_in_repository(source, link[1])), Path(uri).parent)

    parts = CODE.split(markdown)
    codes = [code.replace("\\|", "|") for code in CODE.findall(markdown)]
    texts = [LINK.sub(moved, part) for part in parts]
    return "".join(text + code for text, code in zip(texts, [*codes, ""], strict=True))


def on_post_page(output: str, page: Any, **_: Any) -> str:
    """
    Load the worker from the site, and check that the page loads nothing from elsewhere.

    Raises:
        PluginError: It does.
    """
    folder = Path(page.file.dest_uri).parent
    output = output.replace(SHIM, os.path.relpath("assets/worker.js", folder))
    if found := LOADED.search(output):
        raise PluginError(f"{page.file.src_uri} loads from elsewhere: {found[0]}")
    return output


def on_post_build(**_: Any) -> None:
    """List the versions for the theme, and redirect the site's root to the newest one."""
    folders = (path.parent.name for path in SITES.glob("*/index.html"))
    versions = sorted(folders, key=lambda name: [int(part) for part in name.split(".")])[::-1]
    listed = [{"version": name, "title": name, "aliases": []} for name in versions]
    (SITES / "versions.json").write_text(json.dumps(listed), "utf-8")
    start = f'<meta http-equiv="refresh" content="0; url={versions[0]}/index.html">\n'
    (SITES / "index.html").write_text(start, "utf-8")


def _targets(page: str) -> Iterator[str]:
    text = CODE.sub("", (ROOT / page).read_text("utf-8"))
    return (_in_repository(page, link) for link in LINK.findall(text))


def _in_repository(page: str, link: str) -> str:
    return os.path.normpath(Path(page).parent / link)


def _on_site(path: str) -> str:
    return path.removeprefix("docs/") if path.startswith("docs/") else f"{OUTSIDE}/{path}"
