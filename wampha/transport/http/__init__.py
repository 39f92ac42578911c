"""The parts that all HTTP servers of a node share. Start with `channel.py`."""
