"""One retained event, which shows if a release has kept its data."""

from __future__ import annotations

from tests.helm.kubernetes.release import Release
from tests.support.wampclient import EVENT


def retain(release: Release, value: str) -> None:
    with release.session() as session:
        session.publish("test.state", [value], retain=True)


def retained(release: Release) -> str:
    with release.session() as session:
        session.subscribe("test.state", get_retained=True)
        return str(session.next(EVENT)[4][0])
