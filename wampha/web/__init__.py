"""The former name of `extensions/web/`. This directory remains only for the script `child/main.py`."""

import sys

from wampha.compat_modules import forward

forward(sys.modules[__name__])
