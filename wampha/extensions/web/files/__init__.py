"""Serve files from directories and archives. Start with `static.py`."""
