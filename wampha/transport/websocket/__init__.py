"""WAMP over WebSocket. Start with `protocol.py`."""
