"""The rules that `consistency.py` applies to a configuration file, by subject. Each yields its problems.

Start with `../consistency.py`, which lists them.
"""
