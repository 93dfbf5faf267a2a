"""raftctl kv: reads, writes, watches, imports and exports keys. Begin with get.py and writes.py.

get.py             get
list.py            list
history.py         history
usage.py           usage
writes.py          put, delete, cas and incr
delete_prefix.py   delete --prefix
txn.py             txn
txn_words.py       reads a transaction from its words
txn_lines.py       splits standard input into those words
watch.py           watch
watch_program.py   runs the program of a watch for each change
export.py          export
import_.py         import
restore.py         restore: exports deleted keys from the past, and imports them
"""
