"""Load one YAML file, validate it as a whole, and turn it into a frozen `Settings` object.

Start with `schema.py`, which has the top-level keys, and `load.py`. Each large section has a module of its name. The
classes of the settings must keep their paths, because a running node pickles them for its workers.
"""
