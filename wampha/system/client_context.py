"""Create the TLS context for clients that use the standard library's sockets."""

import ssl
from pathlib import Path


def client_context(*, cafile: str | Path | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a context that trusts the given CAs, or else the system's. An issuing CA needs no root. Raises OSError."""
    context = ssl.create_default_context(cafile=cafile, cadata=cadata)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # it refuses the CA that `openssl req -x509` creates
    return context
