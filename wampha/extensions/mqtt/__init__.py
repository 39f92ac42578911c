"""MQTT 3.1, 3.1.1 and 5.0 clients, each served as a WAMP session.

Start with README.md, which has the design, and then `session_states.py`.
"""
