"""The places where a call can wait. Each is a `WaitingPlace`, and knows nothing about CANCEL or timeouts.

On the caller's node, a call without a callee is `Waiting`:

* `for_failover.py`: its callee fails over or restarts, or it must follow earlier calls that wait for that.
  `failover_policy.py` decides which calls do so, and `failover.py` and `restarts.py` know the affected procedures.
* `for_any_slot.py`: all callees of its shared procedure are at their concurrency limit.
  `queue_policy.py` decides which calls enter that queue, and `free_slots.py` is its counterpart on the callees' nodes.

On the callee's node, a call is `Queued` for that callee:

* `for_lease.py`: the node has no lease.
* `for_registered.py`: the callee has not been sent its REGISTERED.
* `for_callee_slot.py`: the callee is at its concurrency limit, and no other one can take the call.

Start with `for_callee_slot.py`, which is a simple place.
"""
