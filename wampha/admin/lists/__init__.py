"""Cluster-wide lists of sessions, topics, procedures, stored data and failures. Start with `lists.py`."""
