"""The snapshot sections with routes and registrations."""

from __future__ import annotations

from collections.abc import Sequence
from sys import intern

import msgspec

from wampha.state.commands import Incarnation
from wampha.state.sections.base import LazyRows, Rows, Section, SnapshotStart
from wampha.state.tables import Callee, Registration, Route, Tables


class _RouteRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    match: str
    topic: str
    id: int
    owners: list[tuple[int, int]]  # (position in members, log index)
    created: int


class RoutesPiece(msgspec.Struct, frozen=True, array_like=True, tag=1):
    rows: list[_RouteRow]


class RouteSection(Section):
    piece = RoutesPiece

    def rows(self, tables: Tables) -> list[tuple[str, Rows]]:
        return [(realm, LazyRows(len(routes), routes.in_order())) for realm, routes in tables.routes.items()]

    def pack(self, realm: str, route: Route, start: SnapshotStart) -> tuple[object, ...]:
        return (realm, route.match, route.topic, route.id, start.owners_of(route), route.created)

    def restore(self, rows: Sequence[_RouteRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            route = Route(row.id, row.realm, intern(row.match), row.topic, row.created, {})
            tables.add_route(route, members[row.owners[0][0]], row.owners[0][1])
            for position, index in row.owners[1:]:
                tables.add_route_owner(route, members[position], index)


class _RegistrationRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    match: str
    procedure: str
    policy: str
    id: int
    callees: list[tuple[int, int, int, int, bool]]  # the fields of `Callee`, with the owner as its position in members
    created: int


class RegistrationsPiece(msgspec.Struct, frozen=True, array_like=True, tag=2):
    rows: list[_RegistrationRow]


class RegistrationSection(Section):
    piece = RegistrationsPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[Registration]]]:
        return [(realm, list(rows)) for realm, rows in tables.registrations.items()]

    def pack(self, realm: str, row: Registration, start: SnapshotStart) -> tuple[object, ...]:
        position = start.position
        callees = [
            (position[callee.owner], callee.session, callee.index, callee.concurrency, callee.repeatable)
            for callee in row.callees
        ]
        return (realm, row.match, row.procedure, row.policy, row.id, callees, row.created)

    def restore(self, rows: Sequence[_RegistrationRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            callees = tuple(
                Callee(members[position], session, index, concurrency, repeatable)
                for position, session, index, concurrency, repeatable in row.callees
            )
            registration = Registration(row.id, row.match, row.procedure, row.policy, callees, row.created)
            tables.add_registration(row.realm, registration)
