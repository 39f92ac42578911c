"""The base class and the common field types of all configuration sections."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Annotated, Any, ClassVar, Final, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationInfo, field_validator, model_validator

from wampha.config.endpoints import check_address, check_endpoint
from wampha.errors import InvalidUri
from wampha.limits import Limits
from wampha.names.uri import EXACT, PREFIX, WILDCARD, UriRules, is_reserved
from wampha.transport.browsers import check_pattern

_LIMITS: Final = Limits()
_URIS: Final = UriRules(strict=False, bytes_max=_LIMITS.uri_bytes_max, components_max=_LIMITS.uri_components_max)


def fitting(pattern: str, otherwise: str, normalize: Callable[[str], str] = str) -> AfterValidator:
    """Return a validator that normalizes a string if all of it matches `pattern`, and else reports `otherwise`."""

    def check(text: str) -> str:
        if re.fullmatch(pattern, text) is None:
            raise ValueError(otherwise)
        return normalize(text)

    return AfterValidator(check)


def check_uri(uri: str, match: str = EXACT) -> str:
    """Return the URI or pattern unchanged. Raise ValueError if it breaks WAMP's URI rules."""
    if any(character.isspace() for character in uri):
        raise ValueError(f"{uri!r} is not a valid URI: it contains a space")
    if uri == "#" or uri.endswith(("/#", ".#")):
        raise ValueError(f'{uri!r} is not a valid URI; for everything below a name, write "{wamp_pattern(uri)}"')
    try:
        _URIS.check_pattern(match, uri)
    except InvalidUri as error:
        raise ValueError(str(error)) from None
    return uri


def wamp_pattern(text: str) -> str:
    """Return the pattern that a user probably means by a filter with slashes, `+` or `#`."""
    return ".".join("*" if level in ("+", "#") else level for level in re.split("[/.]", text))


def parse_stars(pattern: str) -> tuple[str, str]:
    """Return the match policy and the pattern without stars: `a.*` is the prefix `a.`, and `a.*.c` is a wildcard."""
    if "*" not in pattern:
        return EXACT, pattern
    if pattern.index("*") == len(pattern) - 1:
        return PREFIX, pattern[:-1]
    return WILDCARD, pattern.replace("*", "")


def with_stars(match: str, pattern: str) -> str:
    """Format a pattern with stars: the prefix `a.` as `a.*`, the wildcard `a..c` as `a.*.c`.

    `parse_stars` reverses this, unless a wildcard's only empty component is the last.
    """
    if match == WILDCARD:
        return ".".join(component or "*" for component in pattern.split("."))
    return f"{pattern}*" if match == PREFIX else pattern


def _check_pattern(pattern: str) -> str:
    match, uri = parse_stars(pattern)
    if match == EXACT:
        raise ValueError("should contain a star, as in tenants.*; list a realm with a fixed name under realms")
    check_uri(uri, match)
    return pattern


def _check_starred(pattern: str) -> str:
    match, uri = parse_stars(pattern)
    check_uri(uri, match)
    return pattern


_NAME: Final = "[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?"
Name = Annotated[
    str, fitting(_NAME, "should be 1 to 63 letters, digits, '.', '_' or '-', with a letter or digit at both ends")
]
Uri = Annotated[str, AfterValidator(check_uri)]
UriPattern = Annotated[str, AfterValidator(_check_starred)]
RealmName = Uri
RealmPattern = Annotated[str, AfterValidator(_check_pattern)]
RoleName = Annotated[str, Field(min_length=1, max_length=255)]
Authid = Annotated[str, Field(min_length=1, max_length=255)]
Address = Annotated[str, AfterValidator(check_address)]
Endpoint = Annotated[str, AfterValidator(check_endpoint)]
Origin = Annotated[str, AfterValidator(check_pattern)]


class Section(BaseModel):
    """A configuration section. It is immutable and rejects unknown keys."""

    model_config = ConfigDict(frozen=True, extra="forbid")


class UriEntry(Section):
    """A section for the URIs that match its `uri`. Each subclass describes that key, and may refuse more URIs."""

    IF_RESERVED: ClassVar[str] = ""  # the error for the router's own URIs; they are allowed if it is empty

    match: Literal["exact", "prefix", "wildcard"] = Field(EXACT, description="match policy for `uri`")
    uri: str

    @model_validator(mode="before")
    @classmethod
    def _read_stars(cls, given: Any) -> Any:
        """If `uri` has stars and there is no `match`, set `match` and remove the stars."""
        if not isinstance(given, Mapping) or "match" in given or not isinstance(given.get("uri"), str):
            return given
        match, uri = parse_stars(given["uri"])
        return given if match == EXACT else {**given, "match": match, "uri": uri}

    @field_validator("uri")
    @classmethod
    def _check_uri(cls, uri: str, info: ValidationInfo) -> str:
        """Raise ValueError for an invalid URI or pattern. For an exact `a.` or `a..c`, suggest `a.*` or `a.*.c`."""
        match = info.data.get("match")
        if match is None:  # it is invalid
            return uri
        if match == EXACT and uri.endswith(".") and len(uri) > 1:
            raise ValueError(
                f'{uri!r} is not a valid URI, since it ends with a dot; to match it as a prefix, write "{uri}*"'
            )
        if match == EXACT and ".." in uri:
            starred = re.sub(r"(?<=[.])(?=[.])", "*", uri)
            raise ValueError(f'{uri!r} is not a valid URI; to match any component, write a star: "{starred}"')
        check_uri(uri, match)
        if cls.IF_RESERVED and is_reserved(uri):
            raise ValueError(cls.IF_RESERVED)
        return uri
