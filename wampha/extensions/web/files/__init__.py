"""Serve files from directories and archives."""
