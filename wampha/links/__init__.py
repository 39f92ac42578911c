"""Connections between nodes: handshake, TLS, frames and retransmission.

Start with `links.py` and `link.py`. README.md has the design.
"""
