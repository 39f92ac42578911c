"""Uplinks: links that this site opens to another site. `child/` is the process of one uplink."""
