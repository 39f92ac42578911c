"""The HTTP server of the monitoring port and the admin socket. Start with `server.py`."""
