"""Convert the rows of each table to and from the pieces of a snapshot. Start with `base.py`."""
