"""The commands that check a configuration, or make parts of one. Start with `check.py`."""
