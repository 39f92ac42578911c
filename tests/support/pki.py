"""Certificates and revocation lists as a company's CAs issue them."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from wampha.cli.configure.certs import in_days, write

IS_CA: Final = x509.BasicConstraints(ca=True, path_length=None)


class Issued(NamedTuple):
    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate


Chain = Sequence[Issued]  # a certificate, then its CAs


def issue(names: str, *extensions: x509.ExtensionType, by: Chain = (), days: int = 30, age_days: int = 1) -> Chain:
    """Issue a certificate with one common name for each word in `names`. The last one is also its DNS name."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, each) for each in names.split()])
    issuer, times = by[0].certificate.subject if by else subject, (in_days(-age_days), in_days(days))
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number(), *times)
    signer = by[0].key if by else key
    identities = (
        x509.SubjectAlternativeName([x509.DNSName(names.rpartition(" ")[2])]),
        x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()),
    )
    for each in (*extensions, *identities):
        builder = builder.add_extension(each, critical=each == IS_CA)
    return [Issued(key, builder.sign(signer, SHA256())), *by]


def pem(*issued: Issued) -> bytes:
    return b"".join(each.certificate.public_bytes(Encoding.PEM) for each in issued)


def issue_ca(name: str) -> Chain:
    """Return a root with the key usage that Python's strict verification demands."""
    return issue(name, IS_CA, x509.KeyUsage(False, False, False, False, False, True, True, False, False))


def save(folder: Path, name: str, chain: Chain) -> dict[str, str]:
    """Write or replace a key and its chain, and return their settings."""
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    key.unlink(missing_ok=True)
    write(folder, name, *chain[0])
    certificate.write_bytes(pem(*chain))
    return {"certificate": str(certificate), "key": str(key)}


def crl(ca: Chain, *revoked: Chain, days: int = 7, encoding: Encoding = Encoding.PEM) -> bytes:
    entries = [
        x509.RevokedCertificateBuilder(each[0].certificate.serial_number, in_days(-9)).build() for each in revoked
    ]
    builder = x509.CertificateRevocationListBuilder(ca[0].certificate.subject, in_days(-9), in_days(days), [], entries)
    return builder.sign(ca[0].key, SHA256()).public_bytes(encoding)
