"""Reads and writes the key-value store, and loads it for `cluster bench`. Begin with requests.py.

requests.py        the reads and writes of the kv commands
values.py          converts keys and values between the command line and bytes
paging.py          reads keys and leases page by page
revisions.py       reads the earlier values of keys
search.py          finds keys for completion and suggestions
pipeline.py        sends many writes without waiting for each answer
watch_state.py     the file of `kv watch --state`
bench_load.py      generates the load of a benchmark
bench_figures.py   computes its results
"""
