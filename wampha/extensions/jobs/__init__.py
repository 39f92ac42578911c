"""Job queues: the router calls a procedure for each stored job, until a worker has finished it."""
