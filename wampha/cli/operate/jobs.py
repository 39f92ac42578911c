"""`wampha jobs`: list the job queues and their jobs, and inspect, repeat or delete jobs."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

import click
import msgspec

from wampha.cli.exit_status import CommandFailed
from wampha.cli.operate.admin import JSON_OPTION, node_options
from wampha.cli.operate.admin_client import admin_request, fetch_list
from wampha.cli.operate.job_tables import show_job, show_list
from wampha.cli.operate.operator_login import OperatorLogin
from wampha.cli.operate.status import reading_response
from wampha.cli.operate.strict_command import StrictCommand
from wampha.cli.values import Printer, print_note, to_json

_STATES: Final = ("waiting", "delayed", "running", "repeating", "failed")

_Options = Mapping[str, str | None]


class _Changed(NamedTuple):
    jobs: int
    left: int
    state: str | None = None  # of a job that was deleted by its id


@click.command(cls=StrictCommand)
@click.argument("queue", default="")
@click.option("--realm", help="only this realm; one job or a change needs it if several realms have the queue")
@click.option("--state", type=click.Choice(_STATES), help="list only the jobs in this state, up to 100")
@click.option("--show", metavar="ID", help="show one job of QUEUE with its arguments")
@click.option("--repeat", metavar="ID|failed", help="run one failed, repeating or delayed job now, or all failed jobs")
@click.option("--delete", metavar="ID|failed|all", help="delete one job, all failed jobs, or all jobs of QUEUE")
@click.option("--publisher", metavar="AUTHID", help="with `failed` or `all`: only the jobs of this publisher")
@click.option("--session", metavar="ID", help="the same, for a publisher that the list shows as a session")
@node_options
@JSON_OPTION
def jobs(*, queue: str, where: str | Path, login: OperatorLogin, as_json: bool, **options: str | None) -> None:
    """List the job queues and their jobs, or inspect, repeat or delete jobs.

    The list has the queues whose name contains QUEUE. One job or a change needs the whole name. WAITING counts all
    unfinished jobs, also those under RUNNING, REPEATING and DELAYED. OLDEST is the longest time for which a job has
    been due. A further table names the user who takes the most room in each queue that is half full.

    \b
        wampha jobs -c config.yaml
        wampha jobs --state repeating -c config.yaml
        wampha jobs mail --show 1234567890 -c config.yaml
        wampha jobs mail --repeat failed -c config.yaml
        wampha jobs mail --delete 1234567890 -c config.yaml
    """
    action = _chosen_action(queue, options)
    whose = _chosen_publisher(options)
    with reading_response():
        query = _query(search=queue, realm=options["realm"], state=options["state"])
        found = fetch_list(where, f"/jobs?{query}", login)
        if action is None:
            _print_list(found, options["state"], as_json=as_json)
            return
        realm = options["realm"] or _only_realm(found, queue)
        if action == "show":
            query = _query(realm=realm, queue=queue, job=options["show"])
            job = fetch_list(where, f"/job?{query}", login, needs_login=True)
            Printer().line(to_json(job) if as_json else show_job(job))
            return
        query = _query(realm=realm, queue=queue, jobs=options[action], **whose)
        count, left, state = _change(where, f"/jobs/{action}?{query}", login)
    done = "Repeated" if action == "repeat" else "Deleted"
    result = {"jobs": count, "state": state} if state else {"jobs": count}
    Printer().line(to_json(result) if as_json else f"{done} {count} job(s).")
    if state and not as_json:
        print_note(f"The job's state was: {state}.")
    if left:
        print_note("Some jobs are left, because new ones arrive or fail as fast. See `wampha jobs`.")


def _chosen_action(queue: str, options: _Options) -> str | None:
    """Return "show", "repeat" or "delete", or None for the list. Raises UsageError."""
    actions = [name for name in ("show", "repeat", "delete") if options[name] is not None]
    if not actions:
        return None
    if len(actions) > 1 or not queue:
        raise click.UsageError("give a QUEUE, and only one of --show, --repeat and --delete")
    if options["realm"] == "":  # as from an unset shell variable; it would select any realm that has the queue
        raise click.UsageError("--realm is empty; name a realm, or omit the option")
    if options["state"]:
        raise click.UsageError(f"--state only filters the list, so it does not work with --{actions[0]}")
    return actions[0]


def _chosen_publisher(options: _Options) -> _Options:
    """Return the parameter that limits a change to one publisher, if there is one. Raises UsageError."""
    whose = {name: options[name] for name in ("publisher", "session") if options[name] is not None}
    if len(whose) > 1:
        raise click.UsageError("give only one of --publisher and --session")
    changes_many = (options["repeat"] or options["delete"]) in ("failed", "all")
    if whose and not changes_many:
        raise click.UsageError("give --publisher or --session only with `failed` or `all` for --repeat or --delete")
    return whose


def _print_list(found: Mapping[str, Any], state: str | None, *, as_json: bool) -> None:
    if as_json:
        Printer().line(to_json(found))
    else:
        show_list(found, state)


def _query(**parameters: str | None) -> str:
    return urlencode({name: value or "" for name, value in parameters.items()}, errors="surrogateescape")


def _only_realm(found: Mapping[str, Any], queue: str) -> str:
    realms: list[str] = [each["realm"] for each in found["jobs"] if each["name"] == queue]
    if len(realms) != 1:
        cause = "several realms have" if realms else "no realm has"
        raise click.UsageError(f"{cause} the queue {to_json(queue)}; check its name, or give --realm")
    return realms[0]


def _change(where: str | Path, request: str, login: OperatorLogin) -> _Changed:
    """Send the request for each portion. Stop early if new jobs arrive as fast."""
    count = 0
    left = float("inf")
    while True:
        try:
            result = msgspec.json.decode(admin_request(where, request, login))
        except CommandFailed as error:
            have_finished = count and "has no such jobs" in error.message  # by themselves, since the last portion
            if not have_finished:
                raise
            return _Changed(count, left=0)
        count += int(result["jobs"])
        is_shrinking = result["left"] < left
        if not result["left"] or not is_shrinking:
            return _Changed(count, result["left"], result.get("state"))
        left = result["left"]
