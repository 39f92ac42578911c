"""An uplink that passes "*" takes no logins or jobs to the other site, unless it names their procedure (rule 633)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import REALM, START_S, eventually
from tests.support.sites import USER_ROLE, Site, Sites, ticket_of
from tests.support.wampclient import HELLO, INVOCATION, ROLES, Connection, connect

EVERYTHING: Final = {"uri": "*", "allow": dict.fromkeys(("call", "register", "publish", "subscribe"), True)}


def add_backend(site: Site, *procedures: str) -> None:
    """Give the site the authenticator `NAME.login`. Only the user `backend` may register it, and the procedures."""
    login = f"{site.name}.login"
    site.auth["wampcra"] = {"type": "dynamic", "authenticator": login, "authenticator-realm": REALM}
    permissions = [{"uri": uri, "allow": {"register": True}} for uri in (login, *procedures)]
    site.realm["roles"].append({"name": "backend", "permissions": permissions})
    site.principals["backend"] = {"ticket": ticket_of("backend"), "role": "backend"}


def start_login(site: Site) -> Connection:
    connection = connect(site.first.port, "websocket", "json")
    connection.send([HELLO, REALM, {"roles": ROLES, "authmethods": ["wampcra"], "authid": "carl"}])
    return connection


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with Sites(tmp_path_factory.mktemp("wide"), stored=False) as sites:
        sites.hub.site_role["permissions"] = [EVERYTHING]
        sites.uplink["export"] = sites.uplink["import"] = {"procedures": ["*"]}
        sites.edge.realm["queues"] = [{"name": "mail", "uri": "jobs.mail", "call": "mail.send", "attempts": 1}]
        add_backend(sites.hub)
        add_backend(sites.edge, "mail.send")
        sites.start()
        for site in sites.all:
            with site.session() as user:
                eventually(lambda: user.call("wamp.registration.match", ["any"])[0], START_S, "*", sites.log)
        yield sites


@pytest.mark.parametrize("name", ["hub", "edge"])
def test_a_login_waits_for_the_authenticator_of_its_own_site(sites: Sites, name: str) -> None:
    here, there = sites.all if name == "hub" else reversed(sites.all)
    with there.session() as stranger:
        stranger.register(f"{name}.login")
        with start_login(here), here.session("backend") as backend:
            with pytest.raises(TimeoutError):
                stranger.next(INVOCATION, 0.5)
            backend.register(f"{name}.login")
            backend.answer_invocation([{"secret": "s", "role": USER_ROLE["name"]}])


def test_a_job_waits_for_a_worker_of_its_own_site(sites: Sites) -> None:
    with sites.hub.session() as stranger, sites.edge.session() as ship, sites.edge.session("backend") as worker:
        stranger.register("mail.send")
        ship.publish("jobs.mail", [1])
        with pytest.raises(TimeoutError):
            stranger.next(INVOCATION, 0.5)
        worker.register("mail.send")
        worker.answer_invocation()


def test_an_uplink_that_names_the_authenticator_passes_its_calls(tmp_path: Path) -> None:
    with Sites(tmp_path, stored=False) as sites:
        add_backend(sites.edge)
        sites.uplink["import"]["procedures"].append({"uri": "office.login", "as": "edge.login"})
        sites.start().wait_until_linked()
        with sites.hub.session() as office:
            office.register("office.login")
            with start_login(sites.edge):
                assert office.next(INVOCATION)[4][:2] == [REALM, "carl"]


def test_exporting_a_workers_procedure_does_not_reserve_it_for_the_uplink(tmp_path: Path) -> None:
    with Sites(tmp_path, stored=False) as sites:
        sites.edge.realm["queues"] = [{"name": "mail", "uri": "jobs.mail", "call": "mail.send"}]
        sites.uplink["export"]["procedures"].append({"uri": "mail.send", "as": "site.ship1.mail.send"})
        sites.edge.start()
        with sites.edge.session() as worker:
            worker.register("mail.send")
