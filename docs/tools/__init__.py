"""Generates parts of the documentation, and builds the site. docs/build runs all of it.

__main__.py   writes the generated files
commands.py   docs/reference/raftctl.md, from the help of the commands
api.py        docs/reference/python*.md, from signatures and docstrings; api_contents.py selects the names
manual.py     man/, from the pages in docs/
pages.py      parses a page: its headings, anchors and links
site.py       the Sphinx extension that docs/conf.py loads; no other module needs Sphinx
"""
