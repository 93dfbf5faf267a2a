"""Sphinx's settings. docs/build runs Sphinx on the root of the checkout, so the README and its neighbors are pages."""

import raftnode
from docs.tools.pages import PATTERNS

project = "raftctl"
release = raftnode.__version__
extensions = ["myst_parser", "docs.tools.site"]
root_doc = "docs/index"
include_patterns = list(PATTERNS)
exclude_patterns = [".*", "build"]
smartquotes = False  # it would turn --option into a dash
highlight_language = "text"
myst_all_links_external = True  # docs.tools.site resolves them

html_theme = "furo"
html_title = f"raftctl {release}"
html_copy_source = False
html_show_copyright = False
html_use_index = False
