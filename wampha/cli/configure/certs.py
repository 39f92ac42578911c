"""Private certificate authorities (CAs) and the certificates that they sign: one CA for clients, one for nodes.

All keys are ECDSA P-256. Ed25519 would be smaller, but browsers do not accept it.
"""

from __future__ import annotations

import datetime
import hashlib
import ipaddress
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from service_identity import CertificateError
from service_identity.hazmat import DNSPattern

from wampha.links.authorities import CLIENT_CA, NODE_CA, name_of
from wampha.system.directories import path_exists

CA: Final = "ca"  # file name of the CA for clients and listeners, without .pem or .key
CA_OF_NODES: Final = "node-ca"
_NODE: Final = x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, "wampha node")  # labels a node's certificate
CA_DAYS: Final = 7300  # outlasts a certificate of the longest lifetime and its renewal
_COMMON_NAME_LENGTH: Final = 64  # RFC 5280, appendix A.1
_BACKDATED: Final = datetime.timedelta(hours=1)  # allows for clock skew


class Authority:
    def __init__(self, key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> None:
        self.key: Final = key
        self.certificate: Final = certificate
        self.for_nodes: Final = name_of(certificate) == NODE_CA
        self.expires_at: Final = certificate.not_valid_after_utc

    @classmethod
    def new(cls, days: int, name: str = CLIENT_CA) -> Authority:
        """Create a self-signed CA."""
        key = ec.generate_private_key(ec.SECP256R1())
        subject = _name(name)
        builder = _builder(subject, subject, key, in_days(days))
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        builder = builder.add_extension(_usage(signs=True), critical=True)
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        return cls(key, builder.sign(key, hashes.SHA256()))

    @classmethod
    def load(cls, directory: Path, file: str = CA) -> Authority:
        """Read a CA's certificate and key from `<file>.pem` and `<file>.key`. Raises OSError or ValueError."""
        key = serialization.load_pem_private_key((directory / f"{file}.key").read_bytes(), None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError(f"{directory / file}.key does not contain an ECDSA key")
        return cls(key, x509.load_pem_x509_certificate((directory / f"{file}.pem").read_bytes()))

    @classmethod
    def of(cls, directory: Path, *, nodes: bool) -> Authority:
        """Load the node CA (if `nodes`) or client CA from `directory`, or create it. Raises OSError or ValueError."""
        file, name = (CA_OF_NODES, NODE_CA) if nodes else (CA, CLIENT_CA)
        if not path_exists(directory / f"{file}.pem"):
            created = cls.new(CA_DAYS, name)
            write(directory, file, created.key, created.certificate)
        authority = cls.load(directory, file)
        if authority.for_nodes != nodes:
            if nodes:
                wrong = "is not a node CA from `wampha certs --node`"
            else:
                wrong = "is a node CA, which must not sign clients"
            raise ValueError(f"{directory / file}.pem {wrong}; rename it and its key, or use another directory")
        return authority

    def omits(self, host: str) -> bool:
        """Return True if certificates must not list `host`, because Twisted's clients would reject them for any host.

        Examples are `1` and `*.org`. Nodes accept these, so only the client CA omits them. Other CAs may sign nodes.
        """
        if name_of(self.certificate) != CLIENT_CA or isinstance(_host(host), x509.IPAddress):
            return False
        try:
            DNSPattern.from_bytes(host.encode())
        except CertificateError:
            return True
        return False

    def sign(self, name: str, hosts: Sequence[str], days: int) -> tuple[ec.EllipticCurvePrivateKey, x509.Certificate]:
        """Issue a key and a certificate that is valid for `name` and `hosts`, both as a TLS server and as a client.

        It expires after `days`, or with the CA if that is earlier (RFC 5280, section 6.1.3).
        """
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([_NODE, *_name(name)]) if self.for_nodes else _name(name)
        builder = _builder(subject, self.certificate.subject, key, min(in_days(days), self.expires_at))
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(_usage(signs=False), critical=True)
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        if alternatives := [_host(host) for host in dict.fromkeys((name, *hosts)) if not self.omits(host)]:
            builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
        identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        builder = builder.add_extension(identifier, critical=False)
        return key, builder.sign(self.key, hashes.SHA256())


def write(directory: Path, name: str, key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> None:
    """Write `<name>.pem` and `<name>.key`, or neither. The key file must be new, and only its owner can read it."""
    private = directory / f"{name}.key"
    pem = serialization.Encoding.PEM
    write_new(private, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    try:
        _write(directory / f"{name}.pem", os.O_TRUNC, 0o666, certificate.public_bytes(pem))
    except OSError:
        private.unlink()
        raise


def write_new(path: Path, content: bytes) -> None:
    """Create a file that only its owner can read, and delete it if writing fails.

    Raises FileExistsError if the file exists, or another OSError.
    """
    _write(path, os.O_EXCL, 0o600, content)


def _write(path: Path, flags: int, mode: int, content: bytes) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | flags, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
    except OSError as error:  # for example a full disk; a partial file would block the next attempt
        path.unlink()
        raise OSError(error.errno, error.strerror, str(path)) from None


def in_days(days: int) -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, end: datetime.datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(in_days(0) - _BACKDATED)
        .not_valid_after(end)
    )


def _name(common_name: str) -> x509.Name:
    """Build a subject. A name that is too long ends with its hash instead, so that different names stay different."""
    if len(common_name) > _COMMON_NAME_LENGTH:
        end = f"+{hashlib.sha256(common_name.encode()).hexdigest()[:32]}"
        common_name = common_name[: _COMMON_NAME_LENGTH - len(end)] + end
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
