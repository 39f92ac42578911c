"""The configuration of the production checklist and of the guide to rooms, read from their pages."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

import yaml
from click.testing import CliRunner

from tests.chaos.nodes import HostNode
from tests.endurance.cluster import FeatureCluster
from tests.support.manual import blocks
from tools.docs.commands import command_at
from wampha.cli.configure import certs

REALM: Final = "app"
PASSWORD: Final = "0123456789abcdef"
WAMP_PORT: Final = 8443
MQTT_PORT: Final = 8883
USERS: Final = tuple(f"user{number}" for number in range(50))
DEVICE: Final = "meter"
CARELESS_USER: Final = "carl"
CARELESS_DEVICE: Final = "toaster"
KEPT_SESSIONS: Final = 200  # lower than the default, so that a careless device reaches it quickly
_DOCS: Final = Path(__file__).parents[3] / "docs"
_TENANT_STORE_BYTES: Final = 2_000_000

Section = dict[str, Any]


def apply(cluster: FeatureCluster) -> None:
    """Configure the nodes. They keep their addresses, and the realm and listener by which the driver watches them."""
    _create_files(cluster)
    for node in cluster:
        page = _checklist()
        _place(cluster, node, page)
        (realm,) = page["realms"]
        _add_rooms(realm)
        _add_application(realm)
        _add_users(page["listeners"])
        page["realms"] += node.settings["realms"]
        page["listeners"] += node.settings["listeners"]
        node.settings.update(page, realm_templates=[_tenants(realm)])
        cluster.use_tls(node)


def apply_limits(node: HostNode) -> None:
    """Give a node only the checklist's limits. It keeps its listeners and roles."""
    page = _checklist()
    node.settings["limits"] |= page["limits"]


def _example(page: str) -> Section:
    return dict(yaml.safe_load(blocks(f"docs/{page}", "yaml")[0]))


def _checklist() -> Section:
    return dict(yaml.safe_load("".join(blocks("docs/operate/production.md", "yaml"))))


def _create_files(cluster: FeatureCluster) -> None:
    folder = cluster.folder
    authority = certs.Authority.of(folder, nodes=False)
    certs.write(folder, "fullchain", *authority.sign("router", [*cluster.addresses.values(), "127.0.0.1"], 2))
    (folder / "fullchain.key").rename(folder / "privkey.pem")
    (folder / "token.secret").write_text(2 * PASSWORD)
    (folder / "token.secret").chmod(0o640)
    output = CliRunner().invoke(command_at(("hash",)), input=PASSWORD).output
    for name in re.findall(r"file: (\w+\.hash)", (_DOCS / "operate/production.md").read_text()):
        (folder / name).write_text(yaml.safe_load(output)["ticket_hash"])
        (folder / name).chmod(0o640)


def _place(cluster: FeatureCluster, node: HostNode, page: Section) -> None:
    """Replace the page's names, directories and addresses."""
    page["node"] |= node.settings["node"]
    page["node"]["run_dir"] = str(cluster.folder / f"{node.name}.run")
    page["node"]["data_dir"] = str(cluster.folder / f"{node.name}.data")
    page["cluster"] |= node.settings["cluster"]


def _add_rooms(realm: Section) -> None:
    (chat,) = _example("build/rooms.md")["realms"]
    realm["history"] += chat["history"]
    for addition in chat["roles"]:
        role = _role(realm, addition["name"])
        uris = [permission["uri"] for permission in role["permissions"]]
        role["permissions"] += [each for each in addition.pop("permissions") if each["uri"] not in uris]
        role.update(addition)


def _add_application(realm: Section) -> None:
    """Add a queue for the users' jobs, as the manual advises, and one for the backend's."""
    mail = {"name": "mail", "uri": "jobs.mail", "call": "mail.send", "attempts": 3}
    realm["queues"] = [
        mail | {"failed": "failed.mail", "keep_failed": False, "bytes_max": 16 << 20},
        {"name": "bulk", "uri": "jobs.bulk", "call": "bulk.run"},
    ]
    realm["history"].append({"uri": "failed.mail", "limit": 100})
    _role(realm, "user")["permissions"].append(_may("jobs.mail", "publish"))
    _role(realm, "backend")["permissions"] += [
        _may("mail.send", "register"),
        _may("bulk.run", "register"),
        _may("jobs.bulk", "publish"),
        _may("wamp.session.kill_by_authid", "call"),
    ]


def _add_users(listeners: list[Section]) -> None:
    """Add users with plain tickets, because hashes would take most of the scenario's CPU time."""
    roles = dict.fromkeys((*USERS, CARELESS_USER), "user") | dict.fromkeys((DEVICE, CARELESS_DEVICE), "device")
    principals = {name: {"ticket": PASSWORD, "role": role} for name, role in (roles | {"worker": "backend"}).items()}
    for listener in listeners:
        listener["auth"]["ticket"]["principals"] |= principals
        if "mqtt" in listener.get("protocols", ()):
            listener["mqtt"] |= {"realm": REALM, "kept_sessions_max": KEPT_SESSIONS}


def _tenants(realm: Section) -> Section:
    """Return a template whose owner has ignored the advice on stores, so that one user can fill them."""
    publish = [_may(uri, "publish") for uri in ("jobs.mail", "chat.*", "state.*")]
    user = _role(realm, "user") | {"permissions": [*publish, _may("api.*", "call")]}
    backend = _role(realm, "backend")
    for_history = [
        _may("wampha.history.delete", "call"),
        {"uri": "chat.quiet", "allow": {"publish": True, "subscribe": True}},
    ]
    backend = backend | {"permissions": [*backend["permissions"], *publish, *for_history]}
    queue = {"name": "mail", "uri": "jobs.mail", "call": "mail.send", "attempts": 1, "bytes_max": _TENANT_STORE_BYTES}
    return {
        "name": "tenants.*",
        "roles": [user, backend],
        "history": [{"uri": "chat.*", "ordered": True, "limit": 100_000, "bytes_max": _TENANT_STORE_BYTES}],
        "queues": [queue],
    }


def _role(realm: Section, name: str) -> Section:
    return next(role for role in realm["roles"] if role["name"] == name)


def _may(uri: str, action: str) -> Section:
    permission = {"uri": uri, "allow": {action: True}}
    if action == "publish":
        permission["disclose"] = {"publisher": True}
    return permission
