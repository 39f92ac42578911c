"""The extension `presence`: lists of the users that subscribe to a topic (protocol rules 140-148).

Start with `presence.py`.
"""
