"""One process of a node: its start, reload and shutdown.

Start with `node.py`, which connects all layers, and `lifecycle.py`.
"""
