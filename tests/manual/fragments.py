"""Turn a part of a configuration, as the manual shows it, into a whole one."""

from __future__ import annotations

from typing import Any, Final

Section = dict[str, Any]

_ROLES: Final = [{"name": name} for name in ("guest", "user", "backend", "device", "web", "anonymous")]
_ROLES += [{"name": name} for name in ("admin", "staff", "support", "authenticator")]
_LISTENER_KEYS: Final = {"tls", "auth", "mqtt"}
_REALM_KEYS: Final = {"procedures", "queues", "roles", "history"}
_CLUSTER: Final = {
    "name": "c",
    "listen": "tcp:8071",
    "advertise": "127.0.0.1:8071",
    "secret": {"env": "WAMPHA_SECRET"},
    "voters": [{"name": "node-0", "address": "127.0.0.1:8071"}],
}


def completed(fragment: Section | list[Section]) -> Section:
    """Add the realm, listener and cluster that a fragment takes for granted."""
    whole = _at_top_level(fragment)
    realms = [{"roles": _ROLES, **realm} for realm in whole.get("realms", [{"name": "realm1"}])]
    whole["realms"] = realms
    listeners = whole.get("listeners", [{}])
    whole["listeners"] = [_completed_listener(listener, realms[0]) for listener in listeners]
    if "cluster" in whole:
        whole["cluster"] = _CLUSTER | whole["cluster"]
        whole["node"] = {"name": "node-0"} | whole.get("node", {})
    return whole


def _at_top_level(fragment: Section | list[Section]) -> Section:
    """Wrap a fragment in the sections that contain it. A list shows listeners."""
    if isinstance(fragment, list):
        return {"listeners": fragment}
    if fragment.keys() <= _LISTENER_KEYS:
        return {"listeners": [fragment]}
    if fragment.keys() <= _REALM_KEYS:
        return {"realms": [{"name": "realm1", **fragment}]}
    if fragment.keys() == {"permissions"}:
        return {"realms": [{"name": "realm1", "roles": [{"name": "user", **fragment}]}]}
    return dict(fragment)


def _completed_listener(listener: Section, realm: Section) -> Section:
    usual: Section = {"endpoint": "tcp:8080"}
    if "auth" not in listener:
        usual["auth"] = {"anonymous": {"role": realm["roles"][0]["name"]}}
    elif "tls" in listener["auth"]:
        usual["tls"] = {"certificate": "tls/router.pem", "key": "tls/router.key", "client_ca": "tls/ca.pem"}
    if "mqtt" in listener:
        usual["protocols"] = ["mqtt"]
    return usual | listener
