"""Decide logins and permissions with authenticators, authorizers and cookies, and withdraw them again.

Start with `authentication.py` and `authorizer.py`. The login methods are in `wampha/auth/`, and the static permissions
in `../rules/`.
"""
