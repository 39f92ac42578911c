"""The login methods, each in its own file.

Start with `steps.py`, which defines a method's steps, and `ticket.py` as an example. `listener_methods.py` picks the
method for a HELLO, and `routing/clients/login.py` runs it.
"""
