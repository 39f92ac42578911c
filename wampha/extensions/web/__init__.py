"""The web server for a listener's `paths`, built on twisted.web. A node without paths never imports it.

Start with `server.py`. `resources.py` names the class for each type of path.
"""
