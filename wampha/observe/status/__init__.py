"""The status of a node and of the cluster, their problems, and their history. Start with `health.py`."""
