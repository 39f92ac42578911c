"""Raft: elections, replication and snapshots, on top of pysyncobj. Start with `engine.py`."""
