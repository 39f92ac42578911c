"""`wampha keygen` and `wampha certs`: what proves who somebody is."""

from __future__ import annotations

import re
import secrets
from pathlib import Path
from typing import Final

import click
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from wampha.certs import Authority, write, write_new

_SECRET_BYTES: Final = 32
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@*-]*")  # also that of a user, or of all hosts of a domain


@click.command()
@click.argument("kind", type=click.Choice(["cryptosign", "cluster"]))
@click.argument("file", required=False, type=click.Path(path_type=Path))
def keygen(kind: str, file: Path | None) -> None:
    """Make a key pair for method cryptosign, or the secret of a cluster.

    \b
    What is secret goes to FILE, which only its owner may read and which is never overwritten; without FILE it
    is printed. Of a key pair the public key is printed, for `authorized_keys` in a configuration.

    \b
        wampha keygen cryptosign client.key
        wampha pub --authid joe --private-key-file client.key com.example.hello hi
        wampha keygen cluster cluster.secret
    """
    if kind == "cluster":
        secret = secrets.token_hex(_SECRET_BYTES)
        told = secret if file is None else f"{file} is the secret; in the configuration: {{file: {file}}}"
    else:
        key = Ed25519PrivateKey.generate()
        secret, public = key.private_bytes_raw().hex(), key.public_key().public_bytes_raw().hex()
        told = public if file else f"private: {secret}\npublic: {public}"
    if file is not None:
        _keep(file, secret)
    click.echo(told)


def _keep(file: Path, secret: str) -> None:
    try:
        write_new(file, f"{secret}\n".encode())
    except FileExistsError:
        raise click.ClickException(f"{file} is there already; delete it, or choose another name") from None
    except OSError as error:
        raise click.ClickException(f"{file} cannot be written: {error.strerror}") from None


@click.command()
@click.argument("folder", type=click.Path(path_type=Path))
@click.argument("names", nargs=-1, required=True)
@click.option("--node", is_flag=True, help="make certificates for cluster nodes, signed by their own CA")
@click.option("--host", "hosts", multiple=True, help="a further name or address of each; default: localhost, 127.0.0.1")
@click.option("--days", default=365, show_default=True, type=click.IntRange(1, 3650), help="how long they are valid")
def certs(folder: Path, names: tuple[str, ...], hosts: tuple[str, ...], days: int, node: bool) -> None:
    """Make certificates for NAMES in FOLDER, and a certificate authority (CA) if there is none.

    \b
    ca.pem signs clients and listeners. With --node, node-ca.pem signs instead, so that no client can join
    the cluster. Anyone with ca.key or node-ca.key can make certificates: keep these files off the nodes.

    \b
        wampha certs --node nodes/ node-0 node-1 node-2
        wampha certs tls/ router.example.org --host 192.0.2.7
    """
    for name in names:
        if not _NAME.fullmatch(name):
            raise click.UsageError(f'"{name}" cannot be the name of a file; use letters, digits, dots and -')
    try:
        folder.mkdir(parents=True, exist_ok=True)
        authority = Authority.of(folder, days, nodes=node)
        for name in names:
            write(folder, name, *authority.sign(name, hosts or ("localhost", "127.0.0.1"), days))
            click.echo(f"{folder / name}.pem, {folder / name}.key")
    except FileExistsError as error:
        raise click.ClickException(f"{error.filename} is there already; delete it, or choose another name") from None
    except OSError as error:
        raise click.ClickException(f"{error.filename} cannot be used: {error.strerror}") from None
    except ValueError as error:
        raise click.ClickException(str(error)) from None


COMMANDS: Final = {"keygen": keygen, "certs": certs}
