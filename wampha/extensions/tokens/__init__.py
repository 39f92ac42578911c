"""Logins with JSON Web Tokens, as from an OpenID Connect provider. Start with `checker.py`."""
