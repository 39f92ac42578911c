"""Adapt the details of an INVOCATION to its callee."""

from __future__ import annotations

from wampha.errors import FeatureNotSupported
from wampha.messages.model import NO_OPTIONS, Options
from wampha.messages.relayed import Originator
from wampha.names.uri import EXACT
from wampha.routing.rpc.registrations import LocalRegistration
from wampha.routing.sessions.details import caller_of


def details_for_callee(details: Options, local: LocalRegistration, caller: Originator, procedure: str) -> Options:
    """Return the INVOCATION details for one callee, based on the call's `details`.

    Add the caller's identity if the callee asked for it, and the called URI if it registered a pattern. Remove
    `receive_progress` if the callee does not support progressive results.

    Raises FeatureNotSupported if that callee lacks a feature that the call needs.
    """
    features = local.session.features
    if "progress" in details and not features.callee_streams:
        raise FeatureNotSupported("The callee does not support progressive call invocations.")
    if details.get("ppt_scheme") and not features.callee_takes_passthru:
        raise FeatureNotSupported("The callee does not support payload passthru mode.")
    adapted = dict(details)
    if not features.callee_progresses:
        adapted.pop("receive_progress", None)
    if local.discloses:
        adapted |= caller_of(caller)
    if local.key.match != EXACT:  # advanced profile, "Pattern-based Registrations": the concrete procedure called
        adapted["procedure"] = procedure
    return adapted or NO_OPTIONS
