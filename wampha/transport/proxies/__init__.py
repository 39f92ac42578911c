"""Find the client behind a proxy. Start with `trusted_proxies.py`."""
