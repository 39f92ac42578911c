"""The replicated log, and the leases that let a node serve its clients.

Start with `base.py`, which has the interface. `local.py` implements it for a standalone node, and `raft.py` for a
cluster. README.md lists our repairs of pysyncobj.
"""
