"""The HTTP routes with which an operator changes something.

Each file has one subject. Start with `kills.py`.
"""
