"""Limit the memory of calls by slowing down their callers (protocol rules 246-248). The dealer asks `FlowControl`."""
