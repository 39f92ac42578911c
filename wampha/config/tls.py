"""Encryption of a listener, and between nodes."""

from __future__ import annotations

from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from wampha.config.section import Section

_File = Annotated[str, Field(min_length=1)]


class Tls(Section):
    """TLS for clients. Files are PEM; relative paths start at the folder of this file, and SIGHUP reads them again."""

    certificate: str = Field(min_length=1, description="the listener's certificate, and behind it those that signed it")
    key: str = Field(min_length=1, description="the private key of the certificate, without a passphrase")
    chain_certificates: tuple[_File, ...] = Field(
        (),
        max_length=10,
        description="files with those that signed it, the next one first, if they do not stand in `certificate`",
    )
    client_ca: _File | tuple[_File, ...] | None = Field(
        None,
        description="whose signature a client's certificate must have, in one file or a list of them; else none is "
        "asked for",
    )
    client_certificate: Literal["required", "optional"] = Field(
        "required", description="whether a client without a certificate is refused, if there is a client_ca"
    )
    minimum_version: Literal["1.2", "1.3"] = Field("1.2", description="the oldest version of TLS that is spoken")

    @model_validator(mode="after")
    def _check_client(self) -> Self:
        if self.client_ca == ():
            raise ValueError("should name a file as client_ca, or not have it: an empty list would let in everybody")
        if self.client_certificate == "optional" and not self.client_ca:
            raise ValueError("should have a client_ca, since client_certificate is optional")
        return self


class ClusterTls(Section):
    """Mutual TLS 1.3 between nodes. Files are PEM; relative paths start at the folder of this file.

    SIGHUP reads them again, for links to come.
    """

    certificate: str = Field(
        min_length=1, description="this node's certificate, with node.name among its DNS names; behind it who signed it"
    )
    key: str = Field(min_length=1, description="the private key of the certificate, without a passphrase")
    ca: str = Field(
        min_length=1,
        description="the CAs that sign node certificates; without cluster.secret they must sign nothing else",
    )
