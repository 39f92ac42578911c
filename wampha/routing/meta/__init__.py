"""The meta API: the router's own procedures and events.

Start with `wiring.py`. README.md shows how to add a procedure.
"""
