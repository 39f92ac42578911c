"""The commands that inspect or change a running cluster and its stored data.

Start with `status.py`. `admin_client.py` sends their requests to a node.
"""
