"""Five scenarios for evaluating a WAMP router, measured with one command: `python -m bench.scenarios`."""
