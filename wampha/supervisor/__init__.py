"""Start child processes, restart them, and end them with their node.

Start with `processes.py`. `launch.py` and `guard.py` must keep their paths, because running nodes start them.
"""
