"""The `tls` method: a verified client certificate identifies the principal."""

from __future__ import annotations

import msgspec
import pytest

from tests.unit.auth.steps import chance, claim
from wampha.auth.digests import DYNAMIC_DIGEST
from wampha.auth.dynamic import Dynamic
from wampha.auth.steps import CallProcedure, Certificate, Grant, LoginRequest, ProcedureResult, Proved
from wampha.auth.ticket import TicketHolder
from wampha.auth.tls import CertificateHolder, PresentedCertificate, Tls
from wampha.config.authentication import Auth, TlsAuth
from wampha.config.logins import listener_auth
from wampha.errors import SessionRefused

CERTIFICATE = Certificate(sha1="a" * 40, sha256="b" * 64, common_name="Joe")


def shown(authid: str | None = None, certificate: Certificate | None = CERTIFICATE) -> LoginRequest:
    return msgspec.structs.replace(claim(authid), certificate=certificate)


def granted(by: Tls, client: LoginRequest) -> Grant:
    with pytest.raises(StopIteration) as end:
        next(by.steps(client, chance()))
    grant: Grant = end.value.value
    assert grant.proved is not None
    assert grant.proved.credential_digest in by.current_digests(grant.proved.name, client.realm)
    return msgspec.structs.replace(grant, proved=None)


@pytest.mark.parametrize("fingerprint", ["a" * 40, "b" * 64])
@pytest.mark.parametrize("authid", [None, "joe", "eva"])
def test_either_fingerprint_identifies_the_principal_whatever_the_authid(fingerprint: str, authid: str | None) -> None:
    by = Tls((CertificateHolder("joe", "user", frozenset({fingerprint})),))
    assert granted(by, shown(authid)) == Grant("joe", "user", "tls", "static", verified=True)


@pytest.mark.parametrize(
    "client",
    [shown(certificate=None), shown(certificate=Certificate("c" * 40, "c" * 64, "Joe"))],
    ids=["no certificate", "another certificate"],
)
def test_other_clients_are_rejected(client: LoginRequest) -> None:
    by = Tls((CertificateHolder("joe", "user", frozenset({"b" * 64})),))
    with pytest.raises(SessionRefused):
        next(by.steps(client, chance()))


def test_a_principal_with_a_realm_always_joins_that_realm() -> None:
    by = Tls((CertificateHolder("joe", "user", frozenset({"b" * 64}), realm="realm2"),))
    with pytest.raises(StopIteration) as end:
        next(by.steps(shown(), chance()))
    assert end.value.value.realm == "realm2"


def test_an_authenticator_sees_the_certificate() -> None:
    steps = PresentedCertificate(Dynamic("com.auth", None, TicketHolder)).steps(shown(), chance())
    ask = next(steps)
    assert isinstance(ask, CallProcedure)
    assert ask.args[1:] == (None, {**ask.args[2], "authmethod": "tls", "transport": {"peer": "here"}})
    with pytest.raises(StopIteration) as end:
        steps.send(ProcedureResult("user"))
    assert end.value.value == Grant("Joe", "user", "tls", "dynamic", proved=Proved("tls", "", DYNAMIC_DIGEST))


def test_an_authenticator_is_called_in_its_configured_realm() -> None:
    section = {"type": "dynamic", "authenticator": "com.auth", "authenticator-realm": "logins"}
    method = listener_auth(Auth.model_validate({"tls": section}), b"key").choose(["tls"])
    ask = next(method.steps(shown(), chance()))
    assert (ask.realm, ask.procedure) == ("logins", "com.auth")


@pytest.mark.parametrize("claimed", ["boss", "wampha"])
@pytest.mark.parametrize(("answer", "authid"), [("user", "Joe"), ({"role": "user", "authid": "boss"}, "boss")])
def test_only_the_authenticator_can_choose_another_name(claimed: str, answer: object, authid: str) -> None:
    steps = PresentedCertificate(Dynamic("com.auth", None, TicketHolder)).steps(shown(claimed), chance())
    next(steps)
    with pytest.raises(StopIteration) as end:
        steps.send(ProcedureResult(answer))
    assert end.value.value.authid == authid


def test_without_a_certificate_the_authenticator_is_not_called() -> None:
    with pytest.raises(SessionRefused):
        next(PresentedCertificate(Dynamic("com.auth", None, TicketHolder)).steps(claim(), chance()))


NAMED = (
    CertificateHolder("backend", "admin", frozenset()),
    CertificateHolder("pinned", "admin", frozenset({"b" * 64})),
)


@pytest.mark.parametrize(
    ("name", "role"), [("lamp", "device"), ("backend", "admin"), ("Users,ann", "device"), ("backend, Inc.", "device")]
)
def test_with_a_role_the_common_name_is_the_verified_authid(name: str, role: str) -> None:
    client = shown("pinned", Certificate("c" * 40, "c" * 64, name))
    assert granted(Tls(NAMED, "device"), client) == Grant(name, role, "tls", "static", verified=True)


@pytest.mark.parametrize("name", ["", "wampha", "pinned", "pinned,Users", "Users,pinned", "backend,ann"])
def test_a_common_name_cannot_be_empty_or_that_of_the_router_or_of_a_listed_certificate(name: str) -> None:
    with pytest.raises(SessionRefused):
        next(Tls(NAMED, "device").steps(shown(certificate=Certificate("c" * 40, "c" * 64, name)), chance()))


@pytest.mark.parametrize(
    "later", [Tls(()), Tls((), "other"), Tls((CertificateHolder("lamp", "device", frozenset({"b" * 64})),), "device")]
)
def test_a_login_by_common_name_ends_if_its_role_changes_or_its_name_gets_a_fingerprint(later: Tls) -> None:
    assert not {*Tls((), "device").current_digests("lamp", "a")} & {*later.current_digests("lamp", "a")}


def test_a_principal_needs_a_fingerprint_unless_all_certificates_are_admitted() -> None:
    section = {"principals": {"joe": {"role": "user"}}}
    assert TlsAuth.model_validate({**section, "role": "device"})
    with pytest.raises(ValueError, match="certificate-sha256"):
        TlsAuth.model_validate(section)
    with pytest.raises(ValueError, match="dynamic"):
        TlsAuth.model_validate({"type": "dynamic", "authenticator": "a.b", "role": "device"})


def test_several_common_names_log_in_by_the_joined_name_or_a_fingerprint() -> None:
    method = Tls((*NAMED, CertificateHolder("backend,ann", "user", frozenset())), "device")
    for name, digit, authid in (("backend,ann", "c", "backend,ann"), ("pinned,Users", "b", "pinned")):
        assert granted(method, shown(certificate=Certificate("c" * 40, digit * 64, name))).authid == authid
    assert not method.current_digests("Users,pinned", "a"), "a lock-out ends open sessions too"
