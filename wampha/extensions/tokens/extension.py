"""Logins with JSON Web Tokens, as from an OpenID Connect provider (docs/reference/tokens.md)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar

from twisted.internet import defer

from wampha.config.schema import Settings
from wampha.config.yaml_document import Document
from wampha.extensions.interface import Extension, Host
from wampha.extensions.tokens import consistency
from wampha.extensions.tokens.checker import WAIT_PREFIX, FixedKeys, Keys, TokenChecker
from wampha.extensions.tokens.fetch import Source
from wampha.extensions.tokens.fetched_keys import FetchedKeys, KnownKeys, TokenKeysOf


class TokensExtension(Extension):
    """Runs the section `tokens`."""

    COUNTERS: ClassVar[Mapping[str, str]] = {
        "token_key_fetches": "attempts to fetch a token issuer's keys",
        "token_key_fetches_failed": "attempts to fetch a token issuer's keys that failed or timed out",
        "token_keys_borrowed": "times that a token issuer's keys came from another node or router process",
    }

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._by_source: Mapping[Source, FetchedKeys] = {}
        self._by_name: Mapping[str, FetchedKeys] = {}  # key: an entry of `tokens`; several may share a source
        self._checker: TokenChecker | None = None

    @staticmethod
    def check(document: Document, settings: Settings) -> None:
        consistency.report(document, settings)

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Keep the keys of unchanged sources, so that a reload does not depend on the provider."""
        sources = {name: Source.of(section) for name, section in settings.tokens.items() if section.fetches}
        by_source = {each: self._by_source.get(each) or FetchedKeys(each, self.host) for each in sources.values()}
        by_name = {name: by_source[source] for name, source in sources.items()}
        keys: dict[str, Keys] = {name: FixedKeys.of(each) for name, each in settings.tokens.items() if not each.fetches}
        checker = TokenChecker(self.host.node_settings(settings), keys | by_name, self.host.clock.wall_ms)

        def apply() -> None:
            self._use_checker(checker)
            self._use_sources(by_source)
            self._by_name = by_name
            self.host.router.local_procedures.replace(WAIT_PREFIX, {name: each.wait for name, each in by_name.items()})

        return apply

    def _use_sources(self, by_source: Mapping[Source, FetchedKeys]) -> None:
        before = self._by_source
        self._by_source = by_source
        for source, keys in before.items():
            if source not in by_source:
                keys.stop()
        for source, keys in by_source.items():
            if source not in before:
                keys.search()

    def _use_checker(self, checker: TokenChecker) -> None:
        before = self._checker
        router = self.host.router
        self._checker = self.host.signed_tickets.checker = checker
        if before is None:
            router.cluster_queries.answer(TokenKeysOf, self._known, answers=KnownKeys | None)
        elif not checker.admits_like(before):
            router.session_manager.recheck_logins()

    def _known(self, question: TokenKeysOf) -> KnownKeys | None:
        return next((keys.known() for keys in self._by_source.values() if keys.question == question), None)

    def on_serving(self) -> None:
        """Ask the other nodes for missing keys now, because they may be gone when the first client needs them."""
        for keys in self._by_source.values():
            keys.borrow()

    def stop(self) -> defer.Deferred[Any]:
        self._use_sources({})
        return defer.succeed(None)

    def summary(self) -> str | None:
        return "; ".join(f"{name}: {keys.summary()}" for name, keys in self._by_name.items()) or None
