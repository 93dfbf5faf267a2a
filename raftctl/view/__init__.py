"""The state of a cluster, put together from the answers of its nodes. Begin with fetch.py."""
