"""Reading the configuration again while the node runs: all of it is checked first, then what may change does.

A file that cannot be used changes nothing. What is wrong with it is told as `wampha check` tells it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final, NamedTuple

from twisted.internet import defer

from wampha.cluster.authorities import Admission
from wampha.cluster.encryption import Encryption
from wampha.cluster.links import Links
from wampha.config.consistency import missing_roles
from wampha.config.difference import Difference, differences, merged
from wampha.config.load import Loaded
from wampha.config.schema import Settings
from wampha.errors import ConfigError
from wampha.limits import PresentLimits
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.node.entries import Entries
from wampha.routing.ports import Audit, Workers
from wampha.routing.realm_rules import rules_of
from wampha.routing.router import Router
from wampha.tls import CertificateError

_NAMED_MAX: Final = 50  # key paths in one line of the log
_BUSY: Final = "the configuration was not read: too much else is being calculated, or the node stops; try again"
_UNTIL_RESTART: Final = (
    "this section stays as it was until the node starts again: leave what it names in the file until then, or start "
    "the node again"
)
NO_FILE: Final = "this node was started without a configuration file: there is nothing to read"

# Gets ready for other settings, and raises CertificateError if it cannot; what it returns makes them hold. They may be
# large, so the former is called in another thread.
Part = Callable[[Settings], Callable[[], None]]


@dataclass(frozen=True, slots=True)
class Reloaded:
    """What came of it. Paths are those of keys, `realms[realm1].roles[guest]`, and never show a value."""

    changed: Sequence[str] = ()  # what holds now
    restart: Sequence[str] = ()  # what is different in the file and stays as it was until the node starts again
    problems: Sequence[str] = ()  # why nothing has changed at all, each `file:line:column: path: sentence`
    warnings: Sequence[str] = ()  # likewise, of what can be used all the same

    @property
    def done(self) -> bool:
        """Whether the file could be used."""
        return not self.problems

    @property
    def was_read(self) -> bool:
        """Whether the file was read at all; else it is worth while to ask again."""
        return _BUSY not in self.problems

    def as_dict(self) -> dict[str, Any]:
        """For JSON."""
        return {"done": self.done, **asdict(self)}


class _Read(NamedTuple):
    """What a file says, beside what holds."""

    found: Sequence[Difference]
    uses: Sequence[Callable[[], None]]  # of the parts
    missing: Sequence[str]  # what these lack, since a part of the file has to wait
    warnings: Sequence[str]


class Reloading:
    """One per node."""

    _log = Logger(namespace="wampha.config")

    def __init__(
        self,
        *,
        read: Callable[[], Loaded] | None,
        settings: Callable[[], Settings],
        parts: Sequence[Part],
        certificates: Callable[[], Mapping[str, bytes]],
        workers: Workers,
        counters: Counters,
        audit: Audit,
        tells: bool = True,
    ) -> None:
        """`read` reads the file and may raise ConfigError; None if there is none. It is called in another thread.

        `settings` are those that hold; `parts` are what others are told to, in this order, the holder of them included.
        `certificates` tells the content of each file that holds from another, by the path of the key that names it.
        `tells`: whether it counts readings and says what came of them; else another worker of the node does.
        """
        self._read: Final = read
        self._parts: Final = tuple(parts)
        self._certificates: Final = certificates
        self._workers: Final = workers
        self._counters: Final = counters
        self._audit: Final = audit
        self._tells: Final = tells
        self._settings: Final = settings
        self._asked: list[defer.Deferred[Reloaded]] = []  # that the next reading answers
        self._reading = False
        self.refuses = False  # the file, as that was when it was last read

    def reload(self) -> defer.Deferred[Reloaded]:
        """Read the file and change what can be changed; fires with what was said in the log. Never fails.

        Who asks while it is being read is told what the next reading brings.
        """
        told: defer.Deferred[Reloaded] = defer.Deferred()
        self._asked.append(told)
        if not self._reading:
            self._begin()
        return told

    def _begin(self) -> None:
        asked, self._asked = self._asked, []
        if self._read is None:
            self._tell(asked, self._refused([NO_FILE]))
            return
        self._reading = self._workers.run(self._try, lambda read: self._go_on(asked, read))
        if not self._reading:
            self._tell(asked, self._refused([_BUSY], own=True))

    def _try(self) -> _Read | ConfigError:
        """In another thread: with thousands of users all of this takes its time."""
        assert self._read is not None, "somebody asked"
        try:
            loaded, before = self._read(), self._settings()
            settings = merged(before, loaded.settings)
            # What the file says as a whole was checked when it was read.
            missing = missing_roles(settings) if settings != loaded.settings else ()
            uses = () if missing else [part(settings) for part in self._parts]
            return _Read(differences(before, loaded.settings), uses, missing, loaded.warnings)
        except ConfigError as error:
            return error
        except CertificateError as error:  # a file has changed since it was checked
            return ConfigError([str(error)])
        except Exception as error:  # else nobody who has asked would be told, now or later
            return ConfigError([f"the configuration cannot be read: {type(error).__name__}: {error}"])

    def _go_on(self, asked: list[defer.Deferred[Reloaded]], read: _Read | ConfigError) -> None:
        self._reading = False
        reloaded = self._refused(read.problems) if isinstance(read, ConfigError) else self._take(read)
        self.refuses = not reloaded.done
        self._tell(asked, reloaded)
        if self._asked and not self._reading:
            self._begin()

    @staticmethod
    def _tell(asked: list[defer.Deferred[Reloaded]], reloaded: Reloaded) -> None:
        for told in asked:
            told.callback(reloaded)

    def _refused(self, problems: Sequence[str], *, own: bool = False) -> Reloaded:
        """Change nothing; `own`: this process has a reason that others of its node may not have."""
        if self._tells or own:
            self._counters.add("config_reload_failures")
            self._audit.record("configuration_refused", {"problems": len(problems)})
            self._log.error("the configuration stays as it was; problems: {count}", count=len(problems))
            for problem in problems:
                self._log.error("{problem}", problem=problem)
        else:
            self._log.info("the configuration stays as it was")
        return Reloaded(problems=tuple(problems))

    def _take(self, read: _Read) -> Reloaded:
        if read.missing:
            return self._refused([f"{each}; {_UNTIL_RESTART}" for each in read.missing])
        certificates = self._certificates()
        for use in read.uses:
            use()
        if self._tells:
            self._counters.add("config_reloads")
        changed = [str(each) for each in read.found if each.live]
        renewed = [path for path, content in self._certificates().items() if certificates.get(path, content) != content]
        reloaded = Reloaded(
            changed=(*changed, *(f"{path} (its file)" for path in renewed if path not in changed)),
            restart=tuple(str(each) for each in read.found if not each.live),
            warnings=read.warnings,
        )
        self._say(reloaded)
        return reloaded

    def _say(self, reloaded: Reloaded) -> None:
        if not self._tells:
            self._log.info("the configuration was read again")
            return
        fields: Mapping[str, Any] = {"changed": _listed(reloaded.changed), "restart": _listed(reloaded.restart)}
        self._audit.record("configuration_changed", fields)
        for warning in reloaded.warnings:
            self._log.warn("{warning}", warning=warning)
        changed = _listed(reloaded.changed) or "nothing"
        self._log.info("the configuration was read again; changed: {changed}", changed=changed)
        if reloaded.restart:
            self._log.warn("changed in the file, stays as it was until this node starts again: {restart}", **fields)


def _listed(paths: Sequence[str]) -> str:
    more = f" and {len(paths) - _NAMED_MAX} more" if len(paths) > _NAMED_MAX else ""
    return ", ".join(paths[:_NAMED_MAX]) + more


# ---- the parts that follow the settings: each gets ready first, and may refuse


class Level:
    """What the log shows."""

    def __init__(self, level: str, show: Callable[[str], None]) -> None:
        self._level = level
        self._show: Final = show

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Show another level, if the file has another one: somebody may have set it by hand meanwhile."""

        def use() -> None:
            if settings.log.level != self._level:
                self._level = settings.log.level
                self._show(self._level)

        return use


class LinkCertificates:
    """Encryption between nodes."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, encryption: Encryption) -> None:
        self._encryption: Final = encryption

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Read the certificates again."""
        use = self._encryption.prepare(Admission.of(settings))

        def tell() -> None:
            use()
            self._log.info("the links between nodes have read their certificates again")

        return tell


def live_parts(
    *,
    limits: PresentLimits,
    level: str,
    show: Callable[[str], None],
    entries: Entries,
    encryption: Encryption | None,
    links: Links | None,
    router: Router,
    as_node: Callable[[Settings], Settings],
) -> Sequence[Part]:
    """All of them, in the order in which they change; `show` sets the level of the log, which begins as `level`.

    `as_node` returns the whole node's settings for those of a worker.
    """
    return (
        lambda settings: lambda: limits.become(settings.limits),
        Level(level, show).prepare,
        *((LinkCertificates(encryption).prepare,) if encryption else ()),
        *((lambda settings: _voters(links, settings),) if links else ()),
        entries.prepare,
        lambda settings: _realms(router, settings, as_node(settings)),
    )


def _voters(links: Links, settings: Settings) -> Callable[[], None]:
    assert settings.cluster is not None, "a node with links stays in its cluster until it ends"
    voters = {voter.name: voter.address for voter in settings.cluster.voters}
    return lambda: links.readdress(voters)


def _realms(router: Router, settings: Settings, node: Settings) -> Callable[[], None]:
    rules, templates = rules_of(settings, node.components)
    return lambda: router.reconfigure(rules, templates)
