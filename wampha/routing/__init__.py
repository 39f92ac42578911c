"""The router: sessions, broker and dealer. It is pure, and reaches the outside only through `ports.py`.

Start with `realms/realm.py`, which has the handler of each WAMP message. README.md lists the folders.
"""
