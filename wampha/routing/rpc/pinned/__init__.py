"""Pinned calls: the router's own calls whose callee, timeout and repetition an extension controls.

The dealer sends such a call to exactly one callee, and never reroutes it or queues it for a slot. The call carries an
opaque *mark* in the detail `PIN`, with which its *run* at the callee can outlive the call:

* If the caller's node stops or dies, the callee's node can adopt the call (`pinned_calls.py`).
* If the callee reconnects, it names the marks of its runs, and new calls can join them (`named_runs.py`).

The callee's node needs no extension to serve a pinned call. Protocol rules 324, 326 and 327 have the details.

Start with `pinned_calls.py`.
"""
