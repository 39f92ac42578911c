"""The node's log and its audit log. Start with `logs.py`."""
