"""A TLS layer for connections that carry much traffic. Like `twisted_internals.py`, it uses Twisted's private parts."""

from __future__ import annotations

from typing import Any, Final

from OpenSSL import SSL
from twisted.python.failure import Failure

from wampha.system.twisted_internals import TlsTransport, is_direct, write_direct

# The records of TLS 1.3 (RFC 8446, section 5.2).
_RECORD_START: Final = b"\x17\x03\x03"  # two bytes with the remaining length follow
_HEADER_BYTES: Final = 5
_CONTENT_BYTES: Final = 16 * 1024
_OVERHEAD_BYTES: Final = _HEADER_BYTES + 256  # at most
_BATCH_BYTES: Final = 128 * 1024  # OpenSSL's buffer never shrinks, and a larger one is no faster


class BatchedTlsTransport(TlsTransport):
    """A layer for TLS 1.3 that sends each write at once and in large pieces, and delivers each read in one piece.

    Twisted's own waits for a poll of the socket, and handles each record alone. That doubles the price of encryption.
    """

    transport: Any  # mypy cannot check Twisted's interfaces
    wrappedProtocol: Any  # noqa: N815 - Twisted's name

    def makeConnection(self, transport: Any) -> None:  # noqa: N802 - Twisted's name
        self._is_direct = is_direct(transport)
        super().makeConnection(transport)  # type: ignore[no-untyped-call]  # of Twisted

    def write_batch(self, data: bytes | memoryview) -> None:
        """Encrypt and send `data`, which must not be empty. The TLS handshake must be complete."""
        if self._lostTLSConnection:
            return
        if len(data) > _BATCH_BYTES:
            for start in range(0, len(data), _BATCH_BYTES):
                self.write_batch(memoryview(data)[start : start + _BATCH_BYTES])
            return
        connection = self._tlsConnection
        try:
            connection.sendall(data)
        except SSL.Error:  # the connection is closing
            self._tlsShutdownFinished(Failure())  # type: ignore[no-untyped-call]  # of Twisted
            return
        records = len(data) // _CONTENT_BYTES + 1
        encrypted = connection.bio_read(len(data) + records * _OVERHEAD_BYTES)
        if self._is_direct:
            write_direct(self.transport, encrypted)
        else:
            self.transport.write(encrypted)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Deliver the content of all records that `data` completes.

        If it completes none, deliver b"". A record can take seconds on a narrow link, whose peer must not seem silent.
        """
        if not self._handshakeDone or self._lostTLSConnection or self._aborted:
            super().dataReceived(data)  # type: ignore[no-untyped-call]  # of Twisted
            return
        connection = self._tlsConnection
        connection.bio_write(data)
        # Most reads are one whole record. They need no second `recv`, whose exception costs as much as the decryption.
        has_more = not data.startswith(_RECORD_START) or int.from_bytes(data[3:5]) != len(data) - _HEADER_BYTES
        parts = []
        try:
            parts.append(connection.recv(_CONTENT_BYTES))
            while has_more:
                parts.append(connection.recv(_CONTENT_BYTES))
        except SSL.WantReadError:
            pass
        except SSL.Error:
            self._end(b"".join(parts), Failure())  # type: ignore[no-untyped-call]  # of Twisted
            return
        self.wrappedProtocol.dataReceived(b"".join(parts))

    def _end(self, last_data: bytes, failure: Failure) -> None:
        """Deliver the data that preceded the peer's closing alert or a damaged record, and close the connection."""
        self.wrappedProtocol.dataReceived(last_data)
        if isinstance(failure.value, SSL.ZeroReturnError):
            self._shutdownTLS()  # type: ignore[no-untyped-call]  # of Twisted
        self._tlsShutdownFinished(failure)
