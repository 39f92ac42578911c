"""Plug-ins: WebAssembly modules that decide logins and permissions, and check payloads (docs/reference/plugins.md).

Start with `extension.py` and `plugin.py`.
"""
