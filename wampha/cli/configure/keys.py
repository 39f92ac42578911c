"""`wampha keygen` and `wampha certs`: generate keys, cluster secrets and TLS certificates."""

from __future__ import annotations

import ipaddress
import re
import secrets
from pathlib import Path
from typing import Final

import click
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from wampha.cli.configure.certs import Authority, in_days, write, write_new

_SECRET_BYTES: Final = 32
_NAME: Final = re.compile(r"(?:\*\.)?[A-Za-z0-9_][A-Za-z0-9_.@*-]*")  # also allows user@host and wildcard domains
_NEW_CA: Final = 'Create a new CA in another directory. See docs/reference/tls.md, "Replace a CA"'


@click.command()
@click.argument("kind", type=click.Choice(["cryptosign", "cluster"]))
@click.argument("file", required=False, type=click.Path(path_type=Path))
def keygen(kind: str, file: Path | None) -> None:
    """Generate a key pair for cryptosign logins, or a cluster secret.

    The private key or secret goes to FILE, which only its owner can read. An existing file is never overwritten.
    Without FILE, the key or secret is printed. The public key is always printed: add it to `authorized_keys` in the
    configuration.

    \b
        wampha keygen cryptosign client.key
        wampha pub --authid joe --private-key-file client.key com.example.hello hi
        wampha keygen cluster cluster.secret
    """
    if kind == "cluster":
        _generate_cluster_secret(file)
    else:
        _generate_key_pair(file)


def _generate_cluster_secret(file: Path | None) -> None:
    secret = secrets.token_hex(_SECRET_BYTES)
    if file is None:
        click.echo(secret)
    else:
        create_private_file(file, f"{secret}\n")
        click.echo(f"Wrote the secret to {file}. Set cluster.secret to {{file: {file}}}")


def _generate_key_pair(file: Path | None) -> None:
    key = Ed25519PrivateKey.generate()
    private = key.private_bytes_raw().hex()
    public = key.public_key().public_bytes_raw().hex()
    if file is None:
        click.echo(f"private: {private}\npublic: {public}")
    else:
        create_private_file(file, f"{private}\n")
        click.echo(public)


def create_private_file(file: Path, text: str) -> None:
    """Create a file that only its owner can read. Raises click.ClickException if it exists or cannot be written."""
    try:
        write_new(file, text.encode())
    except FileExistsError:
        raise click.ClickException(f"{file} already exists; delete it, or choose another name") from None
    except OSError as error:
        raise click.ClickException(f"cannot write {file}: {error.strerror}") from None


@click.command()
@click.argument("folder", type=click.Path(path_type=Path))
@click.argument("names", nargs=-1, required=True)
@click.option("--node", is_flag=True, help="create certificates for cluster nodes, signed by one node CA")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="host name or IP address to add to each certificate; may be repeated; default: localhost and 127.0.0.1",
)
@click.option(
    "--days", default=365, show_default=True, type=click.IntRange(1, 3650), help="days until the certificates expire"
)
def certs(folder: Path, names: tuple[str, ...], hosts: tuple[str, ...], days: int, node: bool) -> None:
    """Create a TLS certificate and key in FOLDER for each of NAMES, and a certificate authority (CA) if there is none.

    ca.pem signs clients and listeners. With --node, node-ca.pem signs instead, so that no client can join
    the cluster. Anyone with ca.key or node-ca.key can issue certificates: keep these files off the nodes.

    A new CA lasts 20 years. If an existing CA expires before --days have passed, the command warns, and the
    certificates expire with it.

    \b
        wampha certs --node nodes/ node-0 node-1 node-2
        wampha certs tls/ router.example.org --host 192.0.2.7
    """
    for name in names:
        if not _NAME.fullmatch(name):
            raise click.UsageError(f'"{name}" is not a valid name; use letters, digits, dots and hyphens')
    hosts = tuple(map(_checked_host, hosts)) or ("localhost", "127.0.0.1")
    written = []
    try:
        folder.mkdir(parents=True, exist_ok=True)
        authority = Authority.of(folder, nodes=node)
        _check_lifetime(authority, folder, days)
        _warn_of_omitted(authority, (*names, *hosts))
        for name in names:
            write(folder, name, *authority.sign(name, hosts, days))
            written.append(folder / name)
    except FileExistsError as error:
        raise click.ClickException(f"{error.filename} already exists; delete it, or choose another name") from None
    except OSError as error:
        raise click.ClickException(f"cannot use {error.filename or folder}: {error.strerror}") from None
    except ValueError as error:
        raise click.ClickException(str(error)) from None
    finally:
        for path in written:
            click.echo(f"{path}.pem, {path}.key")


def _warn_of_omitted(authority: Authority, hosts: tuple[str, ...]) -> None:
    for host in dict.fromkeys(hosts):
        if authority.omits(host):
            _warn(f'"{host}" is not a valid host name, so the certificate omits it. For a node name, use --node')


def _checked_host(host: str) -> str:
    """Return the value of a `--host` option, without the brackets of an IPv6 address. Raises click.UsageError."""
    has_brackets = host.startswith("[") and host.endswith("]")
    address = host[1:-1] if has_brackets else host
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        if _NAME.fullmatch(host):
            return host
    advice = "omit the scheme, port and path" if host.isascii() else "use its ASCII form, which starts with xn--"
    raise click.UsageError(f"--host: {host!r} is not a host name or IP address; {advice}")


def _check_lifetime(authority: Authority, folder: Path, days: int) -> None:
    """Warn if the CA expires within `days`. Raises click.ClickException if it has expired."""
    kind = "node CA" if authority.for_nodes else "CA"
    ca = f"the {kind} in {folder}"
    end = f"{authority.expires_at:%Y-%m-%d}"
    if authority.expires_at <= in_days(0):
        raise click.ClickException(f"{ca} expired on {end}, so its certificates are rejected. {_NEW_CA}")
    if authority.expires_at < in_days(days):
        _warn(f"{ca} expires on {end}, so the new certificates expire then too, not in {days} days. {_NEW_CA}")


def _warn(message: str) -> None:
    click.echo(f"warning: {message}", err=True)
