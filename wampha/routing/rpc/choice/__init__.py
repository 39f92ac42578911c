"""Choose among the callees of a shared procedure (protocol rules 240-242).

On the caller's node, the dealer asks `CalleeChoice`. On the callee's node, `CalleeHealth` notices the callees that do
not respond. `AwayCallees` connects the two across nodes.

Start with `callee_choice.py`.
"""
