"""The generated files are current, and the HTML site is complete."""

import html
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from docs.tools.__main__ import generated
from docs.tools.pages import ROOT, all_pages, resolve
from tests.support.documents import long_paragraphs

MANUAL_PAGES = sorted((ROOT / "man").iterdir())


def test_the_generated_files_are_current() -> None:
    """And man/ has no other file."""
    files = dict(generated())
    stale = [path.name for path, text in files.items() if path.read_text(encoding="utf-8") != text]
    assert stale == [], "run python -m docs.tools"
    assert set(MANUAL_PAGES) <= files.keys()


def test_no_paragraph_of_the_python_reference_is_too_long() -> None:
    """Split it in the docstring."""
    assert [text for page in ROOT.glob("docs/reference/python-*.md") for text in long_paragraphs(page)] == []


@pytest.mark.skipif(shutil.which("groff") is None, reason="groff is not installed")
@pytest.mark.parametrize("page", MANUAL_PAGES, ids=lambda page: page.name)
def test_groff_reads_a_manual_page_without_a_warning(page: Path) -> None:
    """An unknown request or escape would drop text."""
    done = subprocess.run(["groff", "-man", "-Tutf8", "-ww", "-z", page], capture_output=True, text=True, check=True)
    assert done.stderr == ""


@cache
def attributes(page: Path, pattern: str) -> set[str]:
    """Return the values of some attributes in a page of the site."""
    return set(map(html.unescape, re.findall(rf'{pattern}="([^"]+)"', page.read_text(encoding="utf-8"))))


def test_the_site_builds_without_a_warning_and_works_offline(tmp_path: Path) -> None:
    """Every page is there and can be searched, every link leads somewhere, and nothing is loaded from the network."""
    command = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning", "--conf-dir", "docs", ".", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    index = (tmp_path / "searchindex.js").read_text(encoding="utf-8")
    for source in all_pages():
        name = source.relative_to(ROOT).with_suffix("")
        page = tmp_path / f"{name}.html"
        assert f'"{name}"' in index
        assert [url for url in attributes(page, r"(?: src|<link[^>]* href)") if urlsplit(url).netloc] == []
        for link in attributes(page, r" (?:href|src)"):
            if found := resolve(page, link):
                target, anchor = found
                assert target.is_file(), f"{name} links to {link}"
                assert target.suffix != ".html" or anchor in ("", *attributes(target, " id")), f"{name} links to {link}"
