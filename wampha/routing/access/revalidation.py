"""Checks whether a session's login is still valid, after a reload or when the session is resumed.

The listener or path that admitted a session does the check. A client can resume the session only where the same login
would work. After a move to another node, the listener or path that resumed the session takes over.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from wampha.auth.digests import evidence, expiry_of, matches_digest, matches_evidence
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, PortableGrant, Proved
from wampha.errors import SessionRefused
from wampha.routing.access.resume_tokens import authenticator_of, has_verified_name
from wampha.routing.sessions.session import Connection, Session
from wampha.state.session_updates import Evidence

NO_SUCH_PRINCIPAL: Final = "wamp.error.no_such_principal"
GONE: Final = "This session's login is no longer valid, because the configuration has changed. Log in again."
_NOT_HERE: Final = (
    "This session cannot be resumed here: this listener or path does not accept its login or certificate. "
    "Resume it where it logged in, or open a new session."
)


class Revalidation:
    """Checks open sessions' logins after a reload, and tracks which listeners' authentication settings changed."""

    def __init__(self, listener_auths: Sequence[ListenerAuth]) -> None:
        """`listener_auths` has one entry for each listener or path, and may grow."""
        self._listener_auths: Final = listener_auths
        self._checked: dict[ListenerAuth, int] = {}  # the version of each at the last call of `changed`

    def changed(self) -> Collection[ListenerAuth]:
        """Return the listeners and paths whose authentication settings have changed since the last call."""
        versions = {listener_auth: listener_auth.version for listener_auth in self._listener_auths}
        changed = {auth for auth, version in versions.items() if self._checked.get(auth, 1) != version}
        self._checked = versions
        return changed

    @staticmethod
    def is_valid(session: Session) -> bool:
        """Return False if the configuration no longer accepts the session's login. Never calls an authenticator."""
        return session.listener_auth is None or is_grant_valid(session.grant, session.realm, session.listener_auth)


def check_resume(session: Session, connection: Connection) -> None:
    """Raise SessionRefused if the client resumes a local session at a listener or path that would reject its login."""
    proved, listener_auth = session.grant.proved, connection.listener_auth
    if proved is not None and listener_auth.lacks_certificate(proved, connection.client.certificate()):
        raise SessionRefused(NO_SUCH_PRINCIPAL, _NOT_HERE)
    if proved is None or session.listener_auth in (None, listener_auth):
        return
    same_authenticator = authenticator_digest(session) == listener_auth.authenticators.get(proved.method, b"")
    if not same_authenticator or not is_grant_valid(session.grant, session.realm, listener_auth):
        raise SessionRefused(NO_SUCH_PRINCIPAL, _NOT_HERE)


def readmit(
    portable: PortableGrant, realm: str, token: str, sent: Evidence | None, connection: Connection
) -> tuple[Grant, ListenerAuth | None]:
    """Check that this listener would accept the login of a session that comes from another node.

    Return the session's grant, and the listener settings for later checks. Raise SessionRefused otherwise.

    `sent` ties the resume token to the original login. It is None for a login that is never checked again, or if the
    other node runs an older release. Nothing is checked then.
    """
    grant = Grant(**msgspec.structs.asdict(portable), verified=has_verified_name(token))
    if sent is None:
        return grant, None
    proved, listener_auth = Proved(sent.method, sent.name, b"", expiry_of(sent.proof)), connection.listener_auth
    if listener_auth.lacks_certificate(proved, connection.client.certificate()):
        raise SessionRefused(NO_SUCH_PRINCIPAL, _NOT_HERE)
    digest = listener_auth.matching_digest(proved, realm, matches_evidence(token, sent.proof))
    if digest is None or authenticator_of(token) not in (b"", listener_auth.authenticators.get(sent.method)):
        raise SessionRefused(NO_SUCH_PRINCIPAL, _NOT_HERE)
    proved = msgspec.structs.replace(proved, credential_digest=digest)
    return msgspec.structs.replace(grant, proved=proved), listener_auth


def authenticator_digest(session: Session) -> bytes:
    """Return the hash of the procedure and realm of the authenticator that admitted the session, or b""."""
    proved, listener_auth = session.grant.proved, session.listener_auth
    return b"" if proved is None or listener_auth is None else listener_auth.authenticators.get(proved.method, b"")


def is_grant_valid(grant: Grant, realm: str, listener_auth: ListenerAuth) -> bool:
    """Return True if this listener would still accept the login that produced `grant`.

    The listener must offer the same method, and either have the same principal with unchanged settings or use an
    authenticator. This never calls the authenticator.
    """
    proved = grant.proved
    return (
        proved is None
        or listener_auth.matching_digest(proved, realm, matches_digest(proved.credential_digest)) is not None
    )


def evidence_of(grant: Grant, token: str) -> Evidence | None:
    """Return the data with which another node can check a resuming session's login: method, name and an HMAC.

    Return None for a login that is never checked again.
    """
    proved = grant.proved
    if proved is None:
        return None
    return Evidence(proved.method, proved.name, evidence(token, proved.credential_digest, proved.expires_ms))
