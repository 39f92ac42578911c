"""Run a node whose job keys expire within a second instead of two hours: `short_keys.py TWISTD ARGUMENTS`."""

import runpy
import sys
from unittest.mock import patch

if __name__ == "__main__":
    del sys.argv[0]
    with patch("wampha.routing.storage.expiry.KEY_LIFETIME_S", 0.2):
        runpy.run_path(sys.argv[0], run_name="__main__")
