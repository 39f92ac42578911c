"""A session, its requests that wait for the cluster, and its row in the cluster's table. Start with `session.py`."""
