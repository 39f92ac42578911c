"""The keys that nodes name when their configurations differ."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, get_args, get_origin

import msgspec
import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from pydantic import BaseModel

from tests.support.pki import IS_CA, crl, issue, pem
from tests.unit.config.changes import BEFORE, TICKET, changed
from wampha.config.cluster import ClusterSettings
from wampha.config.key_digests import key_digests
from wampha.config.schema import Settings
from wampha.node.compared_settings import LoadedTrust, configuration_of
from wampha.routing.queries.config_keys import KeyDigests, differing_keys
from wampha.transport.tls import Trust

SETTINGS = Settings.model_validate(BEFORE)
PRINCIPALS = ("listeners", 0, "auth", "ticket", "principals")
# Reason -> the keys in which nodes may differ, with all keys below them.
MAY_DIFFER = {
    "it describes one node's processes": "node",
    "each node chooses the programs that it runs": "components",
    "it affects only the node's own log": "log listeners.access_log",
    "it depends on the node's network": """
        cluster.listen cluster.advertise cluster.voters.address listeners.endpoint listeners.optional
        listeners.trusted_proxies.addresses listeners.paths.url listeners.paths.origin tokens.proxy
        monitoring.endpoint monitoring.url monitoring.hosts monitoring.auth.trusted_proxies.addresses
        limits.busy_timeout_s""",
    "each node can have its own certificate": """
        cluster.tls.certificate cluster.tls.key listeners.tls.certificate listeners.tls.key
        listeners.tls.chain_certificates uplinks.tls""",
    "it is a path or a variable on the node's machine": """
        listeners.paths.directory listeners.paths.archive listeners.paths.file listeners.paths.python_path
        listeners.paths.environment listeners.paths.inherit""",
    "plugins.sha256 stands for the file's content": "plugins.module",
    "it depends on the machine's size": """
        limits.clients_queue_bytes_max limits.detached_sessions_max limits.detached_bytes_max limits.connections_max
        limits.descriptors_reserved limits.memory_reserved_percent limits.link_queue_bytes_max
        limits.link_ring_bytes_max limits.link_handshakes_max limits.calls_bytes_max listeners.paths.threads""",
    "its default depends on the node's directory and role": "limits.acknowledge_on_disk",
    "the note last_copy_unprotected names the voters that lack it": "cluster.require_intact_majority",
}
Build = Callable[[Any], Any]  # returns whole settings that have the given value in one place


def differing(one: Settings, other: Settings = SETTINGS) -> list[str]:
    found = differing_keys(key_digests(one), key_digests(other))
    assert found == differing_keys(key_digests(other), key_digests(one))
    return found


def section_with(section: type[BaseModel], name: str, build: Build, value: Any) -> Any:
    """Build the section without validation, so that any key can have any value."""
    required: dict[str, Any] = {key: () for key, field in section.model_fields.items() if field.is_required()}
    if section is Settings:
        required["cluster"] = SETTINGS.cluster
    return build(section.model_construct(**{**required, name: value}))


def keys_in(annotation: Any, prefix: str, build: Build) -> Iterator[tuple[str, Build]]:
    """Yield each key that has no keys below it."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for name, field in annotation.model_fields.items():
            key = prefix + (field.alias or name)
            with_value = partial(section_with, annotation, name, build)
            yield from list(keys_in(field.annotation, f"{key}.", with_value)) or [(key, with_value)]
    containers: dict[Any, Build] = {tuple: lambda entry: build((entry,)), dict: lambda entry: build({"name": entry})}
    for part in get_args(annotation):
        yield from keys_in(part, prefix, containers.get(get_origin(annotation), build))


def test_each_key_is_compared_or_has_a_reason_to_differ() -> None:
    listed = {key for keys in MAY_DIFFER.values() for key in keys.split()}
    keys = list(keys_in(Settings, "", lambda settings: settings))
    assert len(keys) > 425
    uncompared = set()
    for key, build in keys:
        found = differing(build("one"), build("another"))
        section, _, name = key.rpartition(".")
        names_an_entry = name in ("name", "path", "uri", "match") or key in ("uplinks.realm", "uplinks.authid")
        if found:
            assert found == [key] or (names_an_entry and found == [section])
        else:
            uncompared.add(next((each for each in listed if key.startswith(f"{each}.")), key))
    assert uncompared == listed


@pytest.mark.parametrize(
    ("path", "value", "keys"),
    [
        ((*PRINCIPALS, "eva"), TICKET, ["listeners.auth.ticket.principals"]),
        ((*PRINCIPALS, "joe", "ticket"), "another", ["listeners.auth.ticket.principals.ticket"]),
        (("realms", 0, "resumable_sessions"), {}, ["realms.resumable_sessions"]),
        (("listeners", 1, "origins"), ["*"], ["listeners.origins"]),
        (("listeners", 1, "paths"), [{"type": "json", "path": "/a", "value": {"a": 1}}], ["listeners.paths"]),
        (("listeners", 0), None, ["listeners"]),
        (("cluster", "secret"), [BEFORE["cluster"]["secret"], "the cluster's next secret"], ["cluster.secret"]),
        (("cluster", "secret"), [BEFORE["cluster"]["secret"]], []),
        (("listeners",), [], []),
        (("listeners",), BEFORE["listeners"][::-1], []),
        (("realms", 0, "roles"), BEFORE["realms"][0]["roles"][::-1], []),
    ],
)
def test_only_the_changed_key_is_named(path: tuple[Any, ...], value: Any, keys: list[str]) -> None:
    assert differing(changed(path, value)) == keys


def test_a_value_in_another_entry_differs() -> None:
    first, second = (changed(("realms", 0, "roles", index, "authorizer"), "com.ask") for index in (0, 1))
    assert differing(first, second) == ["realms.roles.authorizer"]


def test_a_missing_listener_hides_no_difference_in_the_others() -> None:
    listeners = copy.deepcopy(BEFORE["listeners"][1:])
    listeners[-1]["tls"]["minimum_version"] = "1.3"
    assert differing(changed(("listeners",), listeners)) == ["listeners", "listeners.tls.minimum_version"]


def test_a_node_may_lack_the_monitoring_port() -> None:
    without = SETTINGS.model_copy(update={"monitoring": None})
    assert differing(without, changed(("monitoring", "show_clients"), value=True)) == []


def test_an_unused_key_of_a_later_release_is_no_difference() -> None:
    class Later(ClusterSettings):
        colour: str = "blue"

    assert differing(SETTINGS.model_copy(update={"cluster": Later(**BEFORE["cluster"])})) == []


def test_no_digest_can_be_computed_without_the_cluster_secret() -> None:
    other = key_digests(changed(("cluster", "secret"), "the secret of another cluster"))
    assert set(other.listeners[0].values()).isdisjoint(key_digests(SETTINGS).listeners[0].values())


def test_the_digests_do_not_grow_with_the_principals() -> None:
    many = changed(PRINCIPALS, {f"user{number}": TICKET for number in range(1000)})
    assert len(msgspec.msgpack.encode(key_digests(many))) == len(msgspec.msgpack.encode(key_digests(SETTINGS)))


def test_the_contents_of_cas_and_revocation_lists_count_instead_of_their_files(tmp_path: Path) -> None:
    def loaded(name: str, cas: bytes, revocations: bytes, cluster_ca: bytes = b"a") -> KeyDigests:
        (tmp_path / f"{name}.pem").write_bytes(cas)
        (tmp_path / f"{name}.crl").write_bytes(revocations)
        own = {"certificate": name, "key": name}
        tls = {**own, "client_ca": f"{tmp_path}/{name}.pem", "crl": f"{tmp_path}/{name}.crl"}
        cluster = {**BEFORE["cluster"], "tls": {**own, "ca": name}}
        listeners = [{"endpoint": "tcp:1", "tls": tls}]
        settings = Settings.model_validate({**BEFORE, "cluster": cluster, "listeners": listeners})
        trusts = [Trust(each.tls) for each in settings.listeners if each.tls]
        keys = configuration_of(settings, LoadedTrust(trusts, cluster_ca)).keys
        assert keys is not None
        return keys

    devices, staff = issue("devices", IS_CA), issue("staff", IS_CA)
    stolen = issue("stolen", by=devices)
    both = pem(*devices, *staff)
    against = partial(differing_keys, loaded("a", both, crl(devices, stolen)))
    assert against(loaded("b", pem(*staff, *devices), crl(devices, stolen, encoding=Encoding.DER))) == []
    assert against(loaded("a", both, crl(devices))) == ["listeners.tls.crl"]
    assert against(loaded("a", pem(*devices), crl(devices, stolen))) == ["listeners.tls.client_ca"]
    assert against(loaded("a", both, crl(devices, stolen), b"b")) == ["cluster.tls.ca"]
