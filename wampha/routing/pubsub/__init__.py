"""The broker. Start with `broker.py` for PUBLISH, and `subscriptions.py` for SUBSCRIBE."""
