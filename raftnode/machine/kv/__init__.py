"""The key-value store. Begin with machine.py, which applies commands, and has the fast paths of a put and a get.

record.py, pages.py             how keys are stored; ttl_table.py and lease_table.py say when they end
plans.py                        what a command changes, with state.py, effects.py, txn.py and lease_plans.py
history.py                      the recent changes, for queries.py, watch.py and watch_index.py
scope.py, growth.py, slots.py   what a leader asks first: a command's keys, its size, and a lock's free slots
snapshot.py, upgrade.py         saving and loading the state; converting it to feature level 4
usage.py                        shows an operator what fills the store
"""
