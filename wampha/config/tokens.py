"""Settings for logins with JSON Web Tokens: the section `tokens`."""

from __future__ import annotations

from typing import Annotated, Any, Final, Self
from urllib.parse import urlsplit

from pydantic import BeforeValidator, Field, model_validator

from wampha.base.key_marks import Noted, PerNode
from wampha.config.endpoints import is_loopback
from wampha.config.section import RealmName, RoleName, Section

SECRET_BYTES_MIN: Final = 32  # the size of HS256's hash (RFC 7518, section 3.2)
_TOKEN_SECRETS_MAX: Final = 4


def _check_texts(given: Any) -> Any:
    # Without this check, pydantic reports an error for each member of the union.
    if given is None:
        return None
    texts = listed(given)
    if not texts or not all(isinstance(each, str) and each for each in texts):
        raise ValueError("should be a string or a list of strings, none of them empty; write a number in quotes")
    return given


def _check_secrets(given: Any) -> Any:
    secrets = listed(_check_texts(given))
    if len(secrets) > _TOKEN_SECRETS_MAX:
        raise ValueError(f"should list at most {_TOKEN_SECRETS_MAX} secrets")
    if any(len(each.encode(errors="replace")) < SECRET_BYTES_MIN for each in secrets):
        raise ValueError(f"should have at least {SECRET_BYTES_MIN} characters; create one with: openssl rand -hex 32")
    return given


def _check_required(given: Any) -> Any:
    values = listed(given)
    if not values or not all(isinstance(each, str | bool | int) for each in values):
        raise ValueError("should be a string, a whole number, true or false, or a list of those")
    return given


def listed(value: Any) -> tuple[Any, ...]:
    """Return a setting that is one value, a list or None as a tuple."""
    if value is None:
        return ()
    if isinstance(value, tuple | list):
        return tuple(value)
    return (value,)


def url_problem(url: str, *, allow_http: bool, allow_loopback: bool = True) -> str | None:
    """Return why a node must not fetch keys from this URL, or None if it may."""
    try:
        parts = urlsplit(url)
        host = parts.hostname
        _ = parts.port
    except ValueError:
        return "is not a valid URL"
    has_odd_characters = not url.isascii() or any(character.isspace() for character in url)
    if parts.scheme not in ("https", "http") or not host or has_odd_characters:
        return "should be a URL that starts with https://"
    if parts.username is not None:
        return "should not contain a user name or password"
    needs_tls = not allow_http and not (allow_loopback and is_loopback(host))
    if parts.scheme == "http" and needs_tls:
        return "should start with https://; in a trusted network, set allow_http: true"
    return None


Texts = Annotated[str | tuple[str, ...], BeforeValidator(_check_texts)]
_OptionalTexts = Annotated[str | tuple[str, ...] | None, BeforeValidator(_check_texts)]
_Secrets = Annotated[str | tuple[str, ...] | None, BeforeValidator(_check_secrets)]
_Required = Annotated[str | bool | int | tuple[str | bool | int, ...], BeforeValidator(_check_required)]


class TokenIssuer(Section):
    """An issuer of JSON Web Tokens (JWT), such as an OpenID Connect provider. Clients send a token as their ticket."""

    issuer: Texts = Field(
        description="the tokens' `iss` claim, exactly; a list gives further spellings of one issuer. Unless "
        "`jwks_url`, `public_keys` or `secret` is set, the keys come from OpenID Connect discovery at this URL"
    )
    audience: Texts = Field(description="value that the `aud` claim must contain; of a list, one is enough")
    audience_claim: Texts = Field("aud", description="claim to check instead of `aud`, such as client_id or azp")
    authid_claim: Texts = Field(
        "sub",
        description="claim with the user's name; in each setting that names a claim, a list is a path of nested claims",
    )
    authid_prefix: str = Field(
        "", max_length=64, description="text to put before each name; different issuers need different prefixes"
    )
    role: RoleName | None = Field(
        None, description="role of the users whom `roles` does not match; without it, they are refused"
    )
    role_claim: _OptionalTexts = Field(None, description="claim with the user's roles, groups or scopes")
    roles: dict[str, RoleName] = Field(
        {}, max_length=100, description="roles by value of `role_claim`; the first entry that the claim contains wins"
    )
    require: dict[str, _Required] = Field(
        {}, description="further claims, each with the value that it must contain; of a list, one is enough"
    )
    types: _OptionalTexts = Field(
        None,
        description="accepted values of the header `typ`, such as at+jwt; default: all but those of tokens that are "
        "not meant for logins, such as logout+jwt",
    )
    realm: RealmName | None = Field(
        None, description="the only realm that these users may join; by default, any realm that has their role"
    )
    realm_claim: _OptionalTexts = Field(None, description="claim that must contain the realm that the client requests")
    leeway_s: float = Field(
        60, ge=0, le=600, description="seconds by which the issuer's clock may be ahead, for `nbf` and `iat`"
    )
    jwks_url: str | None = Field(None, description="URL of the issuer's keys (JWKS), instead of discovery")
    public_keys: str | None = Field(
        None, min_length=1, description="the issuer's keys as JWKS, or as PEM keys or certificates; use {file: PATH}"
    )
    secret: _Secrets = Field(
        None,
        repr=False,
        description="shared secret of at least 32 characters, for tokens signed with HS256, HS384 or HS512; to rotate "
        "it, list up to 4",
    )
    allow_http: bool = Field(False, description="fetch keys without TLS from other machines; only for trusted networks")
    ca: Noted[str | None] = Field(
        None, min_length=1, description="CA certificates (PEM) to trust instead of the system's; use {file: PATH}"
    )
    proxy: PerNode[str | None] = Field(
        None,
        repr=False,
        description="HTTP proxy for fetching keys, such as http://proxy:3128; default: the variables HTTPS_PROXY and "
        "NO_PROXY",
    )

    @property
    def fetches(self) -> bool:
        """True if the node gets the keys over HTTP."""
        return self.public_keys is None and self.secret is None

    @model_validator(mode="after")
    def _check_keys(self) -> Self:
        key_sources = [each for each in (self.jwks_url, self.public_keys, self.secret) if each is not None]
        if len(key_sources) > 1:
            raise ValueError("should have at most one of jwks_url, public_keys and secret")
        if self.role is None and not self.roles:
            raise ValueError("should have role, or role_claim and roles")
        if bool(self.roles) != (self.role_claim is not None):
            raise ValueError("should have both role_claim and roles, or neither")
        return self
