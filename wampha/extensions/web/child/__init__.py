"""Run the user's WSGI application or Twisted resource in a child process, behind a private Unix socket.

Start with `programs.py` for the node's side, and `main.py` for the child's.
"""

from typing import Final

VARIABLE: Final = "WAMPHA_PATH"  # the environment variable that holds the path's settings as JSON
