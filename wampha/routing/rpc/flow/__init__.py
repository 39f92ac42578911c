"""Limit the memory of calls by pausing callers and streams (protocol rules 246-249). The dealer asks `FlowControl`.

Start with `flow_control.py`.
"""
