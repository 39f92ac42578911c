"""Frame, queue and write messages to clients. Start with `delivery.py` and `outbox.py`."""
