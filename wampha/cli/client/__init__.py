"""The commands that act as WAMP clients. Start with `call.py`; `target.py` has the options that they share."""
