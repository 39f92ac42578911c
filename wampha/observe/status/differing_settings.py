"""Turn the keys in which pairs of nodes differ into notes that say which nodes agree."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from wampha.base.problems import PROBLEMS_MAX, Problem
from wampha.base.status import NodeStatus

_NAMED_MAX: Final = 10  # keys in a note, groups in a note, and nodes in a group

_Groups = tuple[tuple[str, ...], ...]  # each group has the nodes that agree with each other


def differing_settings(nodes: Iterable[NodeStatus]) -> list[Problem]:
    """Return one note for all keys that divide the nodes in the same way."""
    keys: dict[_Groups, list[str]] = defaultdict(list)
    for key, others in sorted(_differences(nodes).items()):
        keys[_groups(others)].append(key)
    return [_note(groups, each) for groups, each in keys.items()][:PROBLEMS_MAX]


def _differences(nodes: Iterable[NodeStatus]) -> Mapping[str, Mapping[str, set[str]]]:
    """Return key -> node -> the nodes that differ from it, even if only one node of a pair reports that."""
    found: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for node in nodes:
        for other, keys in node.get("differing_keys", {}).items():
            for key in keys:
                found[key][node["name"]].add(other)
                found[key][other].add(node["name"])
    return found


def _groups(others: Mapping[str, set[str]]) -> _Groups:
    groups: dict[frozenset[str], list[str]] = defaultdict(list)  # differing nodes -> the nodes that they differ from
    for name in sorted(others):
        groups[frozenset(others[name])].append(name)
    return tuple(sorted(map(tuple, groups.values()), key=len))


def _note(groups: _Groups, keys: Sequence[str]) -> Problem:
    smallest, *others = groups
    verb = "differs" if len(smallest) == 1 else "differ"
    rest = _listed([_listed(group) for group in others], " and from ")
    named = _listed([f"`{key}`" for key in keys])
    remedy = "give the nodes the same configuration, and reload or restart them"
    return Problem("settings_differ", f"{_listed(smallest)} {verb} from {rest} in {named}; {remedy}", keys[0])


def _listed(names: Sequence[str], separator: str = ", ") -> str:
    more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
    return separator.join(names[:_NAMED_MAX]) + more
