"""Find real proxies, configure them from the manual's examples, and connect through them."""

from __future__ import annotations

import os
import re
import shutil
import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

from tests.support.ports import free_ports
from tests.support.releases import ROOT
from tests.support.wampclient import WAIT_S
from wampha.cli.configure.certs import Authority, write

PAGE: Final = "".join(
    (ROOT / f"docs/{name}.md").read_text() for name in ("operate/load-balancers", "reference/proxies")
)
_APACHE_MODULES: Final = ("mpm_event", "authz_core", "ssl", "headers", "proxy", "proxy_http")


def program(name: str) -> str:
    """Return the path of the program from Debian's package."""
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if found is None:
        pytest.skip(f"{name} is missing; on Debian: make container-tools")
    return found


@dataclass(frozen=True)
class Site:
    """The addresses and the directory that replace those of an example."""

    folder: Path
    address: str
    port: int
    nodes: Sequence[str]  # each as "address:port"
    relay_port: int = 8090  # of the HAProxy behind another proxy
    has_health_ports: bool = True

    @classmethod
    def on_loopback(cls, folder: Path, port: int, nodes: dict[str, int]) -> Site:
        """Return a site for nodes with these client ports, and without monitoring ports."""
        addresses = [f"127.0.0.1:{each}" for each in nodes.values()]
        return cls(folder, "127.0.0.1", port, addresses, free_ports(1)[0], has_health_ports=False)

    @property
    def endpoint(self) -> str:
        return f"{self.address}:{self.port}"

    def node_changes(self) -> dict[str, str]:
        return {f"10.1.0.1{number}:8080": node for number, node in enumerate(self.nodes)}

    def relay_changes(self) -> dict[str, str]:
        return {"8090": str(self.relay_port)}

    def key_changes(self) -> dict[str, str]:
        return {"/etc/ssl/app.pem": f"{self.folder}/proxy.pem", "/etc/ssl/app.key": f"{self.folder}/proxy.key"}

    def write(self, name: str, text: str) -> str:
        """Write a file, and return its path."""
        (self.folder / name).write_text(text)
        return str(self.folder / name)


def shown(title: str, changes: dict[str, str], language: str = r"\w*") -> str:
    """Return the first example in this language from a section of the guide, with replaced addresses."""
    section = PAGE.split(f"\n## {title}\n")[1].partition("\n## ")[0]
    found = re.search(rf"^```{language}\n(.*?)^```$", section, flags=re.MULTILINE | re.DOTALL)
    assert found is not None
    text = found[1]
    for before, after in changes.items():
        assert before in text
        text = text.replace(before, after)
    return text


def write_certificate(folder: Path) -> None:
    write(folder, "proxy", *Authority.new(1, "a CA").sign("localhost", [], 1))


def haproxy_example(site: Site, title: str, changes: dict[str, str]) -> str:
    if not site.has_health_ports:
        changes = changes | {"check port 9180": ""}
    return shown(title, changes | site.node_changes())


# ---- Each of these functions writes a proxy's configuration, and returns its command.


def haproxy_command(site: Site, text: str) -> list[str]:
    return [program("haproxy"), "-db", "-n", "1000", "-f", site.write("haproxy.cfg", text)]


def haproxy(site: Site) -> list[str]:
    return haproxy_command(site, haproxy_example(site, "HAProxy", {"bind :8080": f"bind {site.endpoint}"}))


def relay(site: Site) -> list[str]:
    return haproxy_command(site, haproxy_example(site, "HAProxy behind another proxy", site.relay_changes()))


def nginx(site: Site) -> list[str]:
    return _nginx(site, site.node_changes())


def nginx_before_relay(site: Site) -> list[str]:
    return _nginx(site, {"http://wampha": f"http://127.0.0.1:{site.relay_port}"})


def _nginx(site: Site, changes: dict[str, str]) -> list[str]:
    own = {"listen 443": f"listen {site.endpoint}", "/srv/app": str(site.folder)}
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    lines = [
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}",
        "http { access_log off;",
        *(f"{kind}_temp_path {site.folder}/{kind};" for kind in kinds),
        shown("nginx", own | site.key_changes() | changes),
        "}",
    ]
    return [program("nginx"), "-p", str(site.folder), "-c", site.write("nginx.conf", "\n".join(lines))]


def apache(site: Site) -> list[str]:
    lines = [f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so" for name in _APACHE_MODULES]
    if os.geteuid() == 0:
        lines += ["User www-data", "Group www-data"]
    lines += [f"Listen {site.endpoint}", "ServerName localhost", "ErrorLog /dev/stderr"]
    lines += [f"PidFile {site.folder}/pid", f"DefaultRuntimeDir {site.folder}"]
    own = {"*:443": f"*:{site.port}", "/srv/app": str(site.folder)}
    lines.append(shown("Apache", site.relay_changes() | own | site.key_changes()))
    return [program("apache2"), "-f", site.write("apache.conf", "\n".join(lines)), "-DFOREGROUND"]


def caddy(site: Site) -> list[str]:
    """Caddy serves plain HTTP here, because it would order a certificate for a host name."""
    own = {"app.example.com": f"http://:{site.port}", "/srv/app": str(site.folder)}
    options = f"{{\nadmin off\ndefault_bind {site.address}\n}}\n"
    text = options + shown("Caddy", site.relay_changes() | own)
    return [program("caddy"), "run", "--config", site.write("Caddyfile", text)]


def stunnel(site: Site) -> list[str]:
    own = {"accept = 443": f"accept = {site.endpoint}"}
    service = shown("stunnel", site.relay_changes() | own | site.key_changes())
    return [program("stunnel4"), site.write("stunnel.conf", "foreground = yes\npid =\n" + service)]


def varnish(site: Site) -> list[str]:
    file = site.write("default.vcl", shown("Varnish", site.relay_changes()))
    place = ["-F", "-j", "none", "-n", f"{site.folder}/varnish", "-a", site.endpoint, "-s", "malloc,16m"]
    return [program("varnishd"), *place, "-f", file, *shown("Varnish", {}, "text").split()]


# ---- clients


def answers(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def line(port: int, address: str, *, tls: bool = False) -> socket.socket:
    """Return a connection from this address."""
    made = socket.create_connection(("127.0.0.1", port), WAIT_S, (address, 0))
    if not tls:
        return made
    return trusting_context().wrap_socket(made, server_hostname="localhost")


def trusting_context() -> ssl.SSLContext:
    """Return a TLS context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
