"""The applications that today's code may serve worse than a release, each as the price of a larger gain."""

from __future__ import annotations

# The kinds are model-labelled. Each seed's loss went away when the mechanism of its kind was switched off.
_LONG_CALL_WAITS = "calls wait for their last copy's long drain; in return, running calls can finish"
_LONG_CALL_IS_CUT = "a long call begins during its last copy's drain; in return, short calls are served"
_FIRST_BURST = "a crowd needs further rounds at a slow concurrent authenticator; in return, login storms pass"
_EARLY_QUESTIONS = "early questions fill a slow or failing authorizer; in return, many subscriptions are quick"
_EARLIER_CALLS = "early questions move the calls into the incident; in return, many subscriptions are quick"
_NO_SPARE_TIME = (
    "an overloaded authorizer gets no early questions, which would fill its limit and get a second try; "
    "in return, they overload none that keeps up"
)
_CALLS_IN_TURN = "a burst of calls is authorized one by one; in return, no approval outlives its withdrawal"
_FROZEN_COPY = "a frozen copy keeps its share while all others have calls; in return, blocked copies keep theirs"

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
        **dict.fromkeys((10219, 10579, 40394, 40504), _CALLS_IN_TURN),
        **dict.fromkeys((10970, 40491), _FROZEN_COPY),
        **dict.fromkeys((10973, 40029), _LONG_CALL_IS_CUT),
        40197: _FIRST_BURST,
        **dict.fromkeys((40201, 40399), _NO_SPARE_TIME),
    },
}
