"""Job queues: the router calls a procedure for each stored job, until a worker has finished it.

Start with `job.py`, which has the states of a job, and `dispatcher.py`. The jobs are stored by `state/apply_jobs.py`.
"""
