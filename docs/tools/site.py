"""A Sphinx extension that builds the site from plain Markdown, with links that also work on a code host."""

import os
from pathlib import Path
from typing import Final

from docutils import nodes
from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx
from sphinx.util import logging

from docs.tools.pages import DOCS, ROOT, all_pages, anchors, links, resolve

INDEX: Final = DOCS / "index.md"
CAPTIONS: Final = {DOCS: "Overview", DOCS / "how-to": "How-to guides", DOCS / "reference": "Reference"}
OTHER_PAGES: Final = "Project"
REDIRECT: Final = '<!doctype html><meta http-equiv="refresh" content="0; url=docs/index.html"><title>raftctl</title>\n'


def setup(app: Sphinx) -> dict[str, bool]:
    """Register the extension."""
    app.add_lexer("mermaid", TextLexer)  # drawing it would need a script from the network
    app.connect("source-read", add_navigation)
    app.connect("doctree-read", use_github_anchors, priority=100)  # before Sphinx collects the table of contents
    app.connect("doctree-read", resolve_links)
    app.connect("build-finished", add_files)
    return {"parallel_read_safe": True}


def add_navigation(app: Sphinx, docname: str, source: list[str]) -> None:
    """Append the sidebar to the index: every page, by directory, in the order in which the index links to them."""
    if docname != app.config.root_doc:
        return
    pages = all_pages()
    linked = [found[0] for link in links(INDEX) if (found := resolve(INDEX, link))]
    ordered = [page for page in dict.fromkeys([*linked, *pages]) if page in pages and page != INDEX]
    for caption in (*CAPTIONS.values(), OTHER_PAGES):
        group = [page for page in ordered if CAPTIONS.get(page.parent, OTHER_PAGES) == caption]
        entries = "".join(f"/{page.relative_to(ROOT)}\n" for page in group)
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n{entries}```\n"


def use_github_anchors(app: Sphinx, doctree: nodes.document) -> None:
    """Give each section the anchor that it has on GitHub."""
    sections = list(doctree.findall(nodes.section))
    for section, anchor in zip(sections, anchors([section[0].astext() for section in sections]), strict=True):
        section["ids"] = [anchor]


def resolve_links(app: Sphinx, doctree: nodes.document) -> None:
    """Point each relative link to the site's copy of its target."""
    page = ROOT / f"{app.env.docname}.md"
    for link in doctree.findall(nodes.reference):
        if (found := resolve(page, link["refuri"])) is None:
            continue
        target, anchor = found
        if not target.exists():
            logging.getLogger(__name__).warning("%s does not exist", link["refuri"], location=link)
        link["refuri"] = os.path.relpath(_in_site(target), page.parent) + (f"#{anchor}" if anchor else "")


def add_files(app: Sphinx, error: Exception | None) -> None:
    """Write the entry page, and copy the files that pages link to. As text files, they open in the browser."""
    if error is not None:
        return
    (app.outdir / "index.html").write_text(REDIRECT)
    targets = {found[0] for page in all_pages() for link in links(page) if (found := resolve(page, link))}
    for target in targets:
        if target.exists() and _in_site(target).suffix == ".txt":
            copy = app.outdir / _in_site(target).relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(_content(target), encoding="utf-8-sig")


def _in_site(target: Path) -> Path:
    if (target / "README.md").exists():
        return target / "README.html"
    return target.with_suffix(".html") if target.suffix == ".md" else target.with_name(f"{target.name}.txt")


def _content(target: Path) -> str:
    if target.is_dir():
        return "".join(f"{path.name}\n" for path in sorted(target.glob("[!.]*")) if path.name != "__pycache__")
    return target.read_text(encoding="utf-8")
