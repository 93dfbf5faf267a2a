"""The configuration files: node.toml, cluster.toml and access.toml. Begin with settings.py.

cluster_file.py and access_file.py read the other two files, and data_files.py names the files of a data directory.
"""
