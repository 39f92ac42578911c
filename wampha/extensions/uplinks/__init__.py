"""Uplinks: links that this site opens to another site. Start with `extension.py`; `child/` is its process."""
