"""Keep messages in order, although some take the replicated log and others take the links.

Start with `pipeline.py` for a session's own messages, and `log_delivery.py` for stored events.
"""
