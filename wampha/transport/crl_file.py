"""Read all certificate revocation lists (CRLs) of a file. `cryptography` reads only the first one."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

from cryptography import x509

_COMMENT: Final = re.compile(r"#[^\r\n]*")
_PEM_LIST: Final = re.compile(r"-----BEGIN X509 CRL-----[^-]*-----END X509 CRL-----")
_PEM_WITHOUT_LIST: Final = re.compile(r"-----BEGIN [\w ]*(?:CERTIFICATE|KEY)-----[^-]*")
_REMAINS: Final = re.compile(r"[\x00-\x08]|--BEGIN|CRL--|MI[A-Za-z0-9+/]{50}")  # DER begins with "MI" in Base64


def read_lists(data: bytes) -> list[x509.CertificateRevocationList]:
    """Read one list in DER, or several in PEM. Comments, plain text and certificates may stand between the latter.

    Raise ValueError or InvalidVersion if any part is unreadable, because that part may revoke a certificate.
    """
    if b"-----BEGIN" not in data:
        return [x509.load_der_x509_crl(data)]
    text = _COMMENT.sub("", data.decode("utf-8-sig"))
    blocks = _PEM_LIST.findall(text)
    rest = _PEM_WITHOUT_LIST.sub("", _PEM_LIST.sub("", text))
    if not blocks or _REMAINS.search(rest):
        raise ValueError("the file is not a complete CRL")
    return [x509.load_pem_x509_crl(block.encode()) for block in blocks]


def is_indirect(crl: x509.CertificateRevocationList) -> bool:
    """Return True if the list may revoke the certificates of other issuers (RFC 5280, 5.2.5)."""
    with suppress(ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return crl.extensions.get_extension_for_class(x509.IssuingDistributionPoint).value.indirect_crl
    return False
