"""The applications that today's code may serve worse than a release, each as the price of a larger gain."""

from __future__ import annotations

# The kinds are model-labelled. Each seed's loss went away when the mechanisms of its kind were switched off.
_LONG_CALL_WAITS = "calls wait for their last copy's long drain; in return, running calls can finish"
_LONG_CALL_IS_CUT = "a long call begins during its last copy's drain; in return, short calls are served"
_FIRST_BURST = "a crowd needs further rounds at a slow concurrent authenticator; in return, login storms pass"
_EARLY_QUESTIONS = "early questions fill a slow or failing authorizer; in return, many subscriptions are quick"
_EARLIER_CALLS = "early questions move the calls into the incident; in return, many subscriptions are quick"
_NO_SPARE_TIME = (
    "an overloaded authorizer gets no early questions, which would fill its limit and get a second try; "
    "in return, they overload none that keeps up"
)
_NO_SECOND_TRY = (
    "an authorizer whose calls time out gets few early questions, and only those get a second try; "
    "in return, they overload none that keeps up"
)
_FEW_EARLY_QUESTIONS = (
    "a crowd gets few early questions at a slow concurrent authorizer, so it subscribes and calls later; "
    "in return, they overload none that blocks"
)
_CALLS_IN_TURN = "a burst of calls is authorized one by one; in return, no approval outlives its withdrawal"
_CALLS_ASKED_ONCE = (
    "a burst of calls gets no early questions, which had a second try after the authorizer's crash; "
    "in return, no approval outlives its withdrawal"
)
_ALL_IN_TURN = (
    "a burst of calls is authorized one by one, and a slow authorizer gets few early questions; "
    "in return, no approval outlives its withdrawal, and they overload none that keeps up"
)
_OVERLOAD_SEEN_LATE = (
    "late answers count as an overload only once calls wait at the node, so retries swamp a blocking authenticator; "
    "in return, an outage or a hanging call throttles no logins"
)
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
        **dict.fromkeys((10219, 10579, 40394, 40504, 50368), _CALLS_IN_TURN),
        **dict.fromkeys((10970, 40491), _FROZEN_COPY),
        **dict.fromkeys((10973, 40029), _LONG_CALL_IS_CUT),
        40197: _FIRST_BURST,
        **dict.fromkeys((40201, 40399), _NO_SPARE_TIME),
        **dict.fromkeys((50014, 50204, 50888), _NO_SECOND_TRY),
        **dict.fromkeys((50127, 50766), _FEW_EARLY_QUESTIONS),
        50076: _OVERLOAD_SEEN_LATE,
        50180: _ALL_IN_TURN,
        50185: _CALLS_ASKED_ONCE,
    },
}
