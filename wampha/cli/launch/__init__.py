"""The commands that start and stop a node. Start with `run.py`."""
