"""The logs, metrics and status of a node. They only describe it; `admin/` serves them and changes things.

Start with `status/health.py`, `prometheus.py` or `logs/logs.py`.
"""
