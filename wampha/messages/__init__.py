"""WAMP messages and their serializers.

Start with `model.py` and `serializers.py`. A node parses only a message's header, and keeps its payload serialized
(`payload.py`). `relayed.py` has the messages between nodes.
"""
