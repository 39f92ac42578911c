"""URIs, ids, pattern matching, and the names of users, hosts and workers. Start with `uri.py` and `patterns.py`."""
