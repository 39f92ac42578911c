"""A WAMP router whose nodes form a cluster that clients see as one router."""

__version__ = "0.15.0"
