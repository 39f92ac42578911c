"""Connections of clients: WebSocket, RawSocket and long polling.

Start with `listener.py` and `connection.py`. README.md has the design.
"""
