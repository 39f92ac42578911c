"""Run one node as several processes (`node.workers`). A single-process node never imports this package."""
