"""The extension for `monitoring.auth`: the dashboard's login, and the actions that need one."""
