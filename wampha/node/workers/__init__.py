"""Run one node as several processes (`node.workers`). A single-process node never imports this package.

Start with `service.py` for the parent process, and `process.py` for a worker.
"""
