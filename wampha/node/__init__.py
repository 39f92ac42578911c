"""Start, reload and stop one process of a node.

Start with `node.py`, which connects all layers, and `lifecycle.py`.
"""
