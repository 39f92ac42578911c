"""The clock, threads, sockets, TLS and files of one process.

Start with `clock.py`. `twisted_internals.py` has the patches to Twisted.
"""
