"""The former name of `extensions/web/`. This directory remains only for the script `child/main.py`."""

from wampha.compat_modules import forward

forward(__name__)
