"""Read all certificate revocation lists (CRLs) of a file, which may join PEM and DER. `cryptography` reads only one."""

from __future__ import annotations

import re
from base64 import b64decode
from contextlib import suppress
from typing import Final

from cryptography import x509

# Tag and length of a SEQUENCE, if another one follows that begins with a version or an algorithm (RFC 5280, 5.1).
_DER_HEAD: Final = re.compile(
    rb"\x30([\x00-\x7f]|\x81.|\x82..|\x83...|\x84....)(?=\x30.{1,5}(?:\x02\x01|\x30.\x06))", re.DOTALL
)
_COMMENT: Final = re.compile(rb"#[^\r\n]*")
_PEM_LIST: Final = re.compile(rb"-----BEGIN [\w ]*CRL-----([^-]*)(?:-----END [\w ]*CRL)?")
_PEM_WITHOUT_LIST: Final = re.compile(rb"-----BEGIN [\w ]*(?:CERTIFICATE|KEY)-----[^-]*")
_BINARY: Final = re.compile(rb"[\x01-\x08]")  # DER always has some of these bytes
_PEM_REMAINS: Final = re.compile(rb"--BEGIN|CRL--|MI[A-Za-z0-9+/]{50}")  # DER begins with "MI" in Base64
_UP_TO_PADDING: Final = re.compile(rb"\A[^=]*[=\s]*")
_AFTER_PADDING: Final = re.compile(rb"=\s*\w")


class CrlFile:
    """The lists in one file. Comments, plain text and PEM certificates may stand between them."""

    def __init__(self, data: bytes) -> None:
        """Raise ValueError or InvalidVersion if the file is unusable.

        An unreadable part beside intact PEM lists only sets `has_unread_part`, since all releases accept such a file.
        """
        self.lists: Final[list[x509.CertificateRevocationList]] = []
        text = self._take_der(data)
        self.has_unread_part = bool(_BINARY.search(text))
        rest, pem_count = _PEM_LIST.subn(self._take_pem, _COMMENT.sub(b"", text))
        rest = _PEM_LIST.sub(self._take_pem_if_intact, rest.replace(b"\0", b""))  # UTF-16, as PowerShell appends it
        if _PEM_REMAINS.search(_PEM_WITHOUT_LIST.sub(b"", rest)):
            self.has_unread_part = True
        if not self.lists or (self.has_unread_part and not pem_count):
            raise ValueError("the file is not a complete CRL")

    def has_indirect_list(self) -> bool:
        """Return True if a list may revoke the certificates of other issuers (RFC 5280, 5.2.5)."""
        for crl in self.lists:
            with suppress(ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
                if crl.extensions.get_extension_for_class(x509.IssuingDistributionPoint).value.indirect_crl:
                    return True
        return False

    def _take_der(self, data: bytes) -> bytes:
        """Read the lists in DER, and return the data around them."""
        others = []
        taken = position = 0
        while head := _DER_HEAD.search(data, position):
            length = head[1][1:] or head[1]  # the long form begins with its own size
            end = head.end() + int.from_bytes(length)
            position = head.start() + 1
            with suppress(ValueError, x509.InvalidVersion):
                self.lists.append(x509.load_der_x509_crl(data[head.start() : end]))
                others.append(data[taken : head.start()])
                taken = position = end
        return b"\n".join([*others, data[taken:]])

    def _take_pem(self, block: re.Match[bytes]) -> bytes:
        try:
            crl = x509.load_der_x509_crl(b64decode(block[1]))
        except ValueError:  # newer Pythons also decode the text after the padding
            crl = x509.load_der_x509_crl(b64decode(_UP_TO_PADDING.findall(block[1])[0]))
        self.lists.append(crl)
        if _AFTER_PADDING.search(block[1]):
            self.has_unread_part = True
        return b"\n"

    def _take_pem_if_intact(self, block: re.Match[bytes]) -> bytes:
        with suppress(ValueError, x509.InvalidVersion):
            return self._take_pem(block)
        return block[0]
