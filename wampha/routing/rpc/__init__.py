"""The dealer. Start with `call_states.py`, `dealer.py` and `calls.py`.

The files here implement the calls and registrations of the WAMP specification. The folders add this router's features:

* `choice/` chooses among the callees of a shared procedure.
* `waiting/` has the places where a call can wait.
* `flow/` slows down the callers whose calls take too much memory.
* `pinned/` lets an extension send a call to a callee of its own choice.

A folder imports only the folders above it, and the files that track calls. It never imports the dealer that uses it.
"""
