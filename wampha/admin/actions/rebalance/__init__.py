"""Even out the sessions of all nodes and workers with planned moves, for `wampha rebalance` (protocol rules 520-526).

routes.py        the HTTP routes; the process that gets the request coordinates the run
run.py           the coordinator's passes and rounds
plan.py          the number of sessions that each process should have
participant.py   each process's offers, and its admission of arriving sessions
census.py        finds the sessions that can move
questions.py     the messages between the processes
report.py        the result for the operator

Start with `routes.py` and `run.py`.
"""
