"""The realms of a node. Each has a broker and a dealer. Start with `realm.py`."""
