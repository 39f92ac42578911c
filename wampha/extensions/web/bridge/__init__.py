"""The HTTP bridge: publish and call with a POST request. Start with `bridge.py`."""
