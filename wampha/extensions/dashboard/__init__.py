"""The extension for `monitoring.auth`: the dashboard's login, and the actions that need one.

Start with `operators.py`. The dashboard's page is in `admin/page/`.
"""
