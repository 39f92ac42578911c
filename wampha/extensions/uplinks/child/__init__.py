"""The process of one uplink. It passes events and calls between this site and another. Start with `uplink.py`."""
