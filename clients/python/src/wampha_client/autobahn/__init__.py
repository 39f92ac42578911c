"""A layer for Autobahn|Python, whose sessions then move to another node when theirs stops.

Import its classes from `wampha_client.autobahn.twisted` or `wampha_client.autobahn.asyncio`.

    Autobahn's session -- Transport -- Wire -- MovableSession -- Leg -- Autobahn's protocol
                                                             `-- Leg -- Autobahn's protocol, during a move
"""
