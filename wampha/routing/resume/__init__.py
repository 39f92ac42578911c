"""Sessions that outlive their connection, and their migration to another node.

Start with `resume.py`. In a migration, the new node runs `takeover.py`, and the old one `handing_over.py`.
"""
