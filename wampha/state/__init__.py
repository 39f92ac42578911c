"""The replicated tables, the commands that change them, and their snapshots.

Start with `tables.py` and `commands.py`. `machine.py` passes each log entry to an `apply_` module. Every node must get
the same result, so no code here reads a clock or the configuration.
`block_list.py` packs the older events of histories and inboxes.
"""
