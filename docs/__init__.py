"""The documentation. It is a package so that mypy and the tests import docs.tools under one name."""
