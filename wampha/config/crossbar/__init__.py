"""Convert a Crossbar.io node configuration to Wampha's settings, and report what is unsupported or different.

The input is Crossbar's documented format, version 2. It lists workers of several types. A router worker has realms
(with roles and permissions) and transports (with endpoints, paths and authentication).

Start with `load.py` and `node.py`.
"""
