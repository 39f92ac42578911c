"""Take a client from HELLO to GOODBYE, and drain a node. Start with `client_handler.py`."""
