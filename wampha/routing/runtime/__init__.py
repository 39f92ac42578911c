"""The tools with which all parts of routing schedule long work, and wait. Start with `work.py`."""
