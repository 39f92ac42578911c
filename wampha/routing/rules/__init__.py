"""The configured rules of realms and roles, and the features of client libraries.

Start with `realm_rules.py` and `permissions.py`.
"""
