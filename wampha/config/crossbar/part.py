"""Read a Crossbar section key by key, and report the keys that no converter used."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from wampha.config.crossbar.origins import Origins
from wampha.config.crossbar.variables import SECRET, Variables
from wampha.config.yaml_document import PathInFile, format_path, parse_scalar


class Notes:
    """The state of one conversion, mainly its notes about unsupported or changed features."""

    def __init__(self, variables: Variables | None = None) -> None:
        self.variables: Final = variables or Variables()
        self._found: Final[dict[PathInFile, str]] = {}
        self._missing: Final[set[PathInFile]] = set()
        self.origins: Final = Origins()
        self.failures: Final[list[str]] = []  # errors that also stop Crossbar from starting
        self.needs_data_dir = False  # True if some data must survive a restart

    def skip(self, path: PathInFile, message: str, *, missing: bool = False) -> None:
        """Add a note that the Crossbar setting at `path` is omitted or changed. Keep only the first note per path.

        Set `missing` if applications that use the feature break without it.
        """
        if path not in self._found and missing:
            self._missing.add(path)
        self._found.setdefault(path, message)

    def lines(self, *, missing: bool | None = None) -> list[str]:
        """Format the notes as "path: message", sorted by path.

        With `missing=True`, return only the notes about features whose absence breaks applications. With False, return
        only the other notes, and with None all.
        """
        ordered = sorted(self._found.items(), key=lambda note: [(isinstance(step, str), step) for step in note[0]])
        return [
            f"{format_path(path)}: {message}" for path, message in ordered if missing in (None, path in self._missing)
        ]


def _coerce(value: Any, kinds: tuple[type, ...]) -> Any:
    """Coerce a quoted number or boolean, or a float such as `12.0`, to an expected type. Keep other values."""
    if isinstance(value, str) and str not in kinds:
        value = parse_scalar(value)
    return int(value) if isinstance(value, float) and float not in kinds and value.is_integer() else value


class Part:
    """A section of the Crossbar file that tracks which keys were used. `close` reports the others."""

    def __init__(self, notes: Notes, path: PathInFile, data: Mapping[str, Any]) -> None:
        self.path: Final = path
        self.notes: Final = notes  # shared by all parts
        self.lacks_secret = False  # True once `secret` has reported an unset variable
        self.is_optional = False  # True if `fail` only adds a note
        self._data: Final = data
        self._taken: Final[set[str]] = set()

    def __contains__(self, key: str) -> bool:
        return key in self._data

    def __iter__(self) -> Iterator[str]:
        return iter(self._data)

    def take(self, key: str, kind: type | tuple[type, ...], default: Any = None) -> Any:
        """Mark a key as used and return its value, or `default` if the key is absent or null.

        If the value is not of type `kind`, add a note and return `default`.
        """
        self._taken.add(key)
        value = self._data.get(key)
        if value is None:
            return default
        kinds = kind if isinstance(kind, tuple) else (kind,)
        value = _coerce(value, kinds)
        if not isinstance(value, kinds) or (isinstance(value, bool) and bool not in kinds):  # a bool is an int
            self.notes.skip((*self.path, key), f"has the wrong type: {type(value).__name__}", missing=True)
            return default
        return value

    def strings(self, key: str) -> list[str]:
        """Mark a key as used and return the strings in its list. Add a note for each other entry."""
        entries = dict(enumerate(self.take(key, (list, tuple), ())))
        return list(self._only_strings(key, entries).values())

    def named_strings(self, key: str) -> dict[str, str]:
        """Mark a key as used and return the strings in its section by name. Add a note for each other value."""
        return self._only_strings(key, self.take(key, Mapping, {}))

    def _only_strings(self, key: str, entries: Mapping[Any, Any]) -> dict[Any, str]:
        """Leave out other values instead of converting them, because YAML may have changed them: 0755 becomes 493."""
        strings = {}
        for place, value in entries.items():
            if isinstance(value, str):
                strings[place] = value
            else:
                message = "is not a string, and is left out; write it in quotes"
                self.notes.skip((*self.path, key, place), message, missing=True)
        return strings

    def secret(self, key: str, effect: str = "") -> Any:
        """Mark a key as used and return its string. If that is `${NAME}`, return the environment variable's value.

        If the variable is unset, return None and add a note. `effect` is appended to the note, to state the
        consequence. When writing a converted file, return `{env: NAME}` instead of the value.
        """
        value = self.take(key, str)
        matched = SECRET.fullmatch(value) if value is not None else None
        if matched is None:
            return value
        value = self.notes.variables.value(matched[1])
        if value is None:
            self.skip(key, f"the environment variable {matched[1]} is not set{effect}", missing=True)
            self.lacks_secret = True
        return value

    def part(self, key: str) -> Part | None:
        """Mark a key as used and return its nested section, or None if it is absent."""
        data = self.take(key, Mapping)
        return None if data is None else Part(self.notes, (*self.path, key), data)

    def section(self, key: str) -> Part:
        """Mark a key as used and return its nested section, which is empty if it is absent."""
        return Part(self.notes, (*self.path, key), self.take(key, Mapping, {}))

    def only(self, *keys: str) -> Part:
        """Return this section without its other keys."""
        return Part(self.notes, self.path, {key: value for key, value in self._data.items() if key in keys})

    def parts(self, key: str) -> Iterator[Part]:
        """Mark a key as used and yield the sections in its list. Add a note for each entry that is no section."""
        for index, data in enumerate(self.take(key, (list, tuple), ())):
            path = (*self.path, key, index)
            if isinstance(data, Mapping):
                yield Part(self.notes, path, data)
            else:
                self.notes.skip(path, f"has the wrong type: {type(data).__name__}", missing=True)

    def named_parts(self, key: str) -> Iterator[tuple[str, Part]]:
        outer = self.section(key)
        return ((name, inner) for name in outer if (inner := outer.part(name)) is not None)

    def ignore(self, *keys: str) -> None:
        """Mark keys as used without a note, because they don't affect clients."""
        self._taken.update(keys)

    def expect(self, key: str, *values: Any) -> None:
        """Mark a key as used. Add an "is not supported" note if the key is present and its value is not in `values`.

        `values` are those that match what Wampha always does.
        """
        if key in self._data and self._data[key] not in values:
            self.skip(key, "is not supported")
        self._taken.add(key)

    def skip(self, key: str, message: str, *, missing: bool = False) -> None:
        """Mark a key as used. If it is present, add a note that explains why it is omitted or works differently."""
        self._taken.add(key)
        if key in self._data:
            self.notes.skip((*self.path, key), message, missing=missing)

    def fail(self, key: str, message: str) -> None:
        """Record an error for a key. The conversion continues, and raises ConfigError later with all such errors."""
        if self.is_optional:
            self.skip(key, message, missing=True)
        else:
            self.notes.failures.append(f"{format_path((*self.path, key))}: {message}")

    def note(self, message: str, *, missing: bool = True) -> None:
        """Add a note that this whole section is omitted or changed. Pass `missing=False` if applications still work."""
        self.notes.skip(self.path, message, missing=missing)

    def close(self) -> None:
        """Add an "is not supported" note for each key that no converter used. Nested sections need their own call."""
        for key in self._data:
            if key not in self._taken:
                self.notes.skip((*self.path, str(key)), "is not supported")
