"""Sample files for the tests of the configuration."""

CLUSTER = """
[cluster]
name = "demo"
[[node]]
id = 1
name = "n1"
address = "h1:7001"
data_dir = "data/n1"
[[node]]
id = 2
name = "n2"
address = "h2:7001"
"""
