"""Inboxes: replicated queues that keep a client's events while it is away (protocol rules 220-229).

Start with `inboxes.py`. Their table is `state/inbox_table.py`.
"""
