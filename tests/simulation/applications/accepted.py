"""The applications that today's code may serve worse than a release, each as the price of a larger gain."""

from __future__ import annotations

# The kinds are model-labelled, from each application's traits.
_LONG_CALL_WAITS = "a long call waits for its last copy's drain; in return, running calls can finish"
_LONG_CALL_IS_CUT = "a long call begins during its last copy's drain; in return, short calls are served"
_FIRST_BURST = "a crowd needs further rounds at a slow concurrent authenticator; in return, login storms pass"
_EARLY_QUESTIONS = "early questions fill a slow or failing authorizer; in return, many subscriptions are quick"
_EARLIER_CALLS = "quicker subscriptions move the calls into the incident"
_FEWER_QUESTIONS = "a slow authorizer gets fewer early questions, and so fewer repeats; in return, none is overloaded"
_CALLS_IN_TURN = "a burst of calls is authorized one by one; in return, no approval outlives its withdrawal"
_FROZEN_COPY = "a frozen copy keeps its share at first; in return, busy copies keep theirs"
_NESTED_AT_BLOCKED = "nested calls also wait at other blocked copies; in return, a burst is spread over busy copies"

# The release's version -> seed -> the kind of loss, and the gain that it pays for.
ACCEPTED: dict[str, dict[int, str]] = {
    "0.9.0": {
        **dict.fromkeys((10087, 10344, 10874), _LONG_CALL_WAITS),
        10828: _FIRST_BURST,
        **dict.fromkeys((10244, 10882), _EARLY_QUESTIONS),
        10551: _EARLIER_CALLS,
        10973: _LONG_CALL_IS_CUT,
    },
    "0.10.0": {
        **dict.fromkeys((10312, 10895), _FEWER_QUESTIONS),
        **dict.fromkeys((10219, 10579), _CALLS_IN_TURN),
        10970: _FROZEN_COPY,
        10973: _LONG_CALL_IS_CUT,
        30079: _NESTED_AT_BLOCKED,
    },
}
