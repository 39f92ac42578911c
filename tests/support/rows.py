"""A reconciler without a router."""

import random

from tests.support.core import FakeLocalNode
from wampha.limits import Limits
from wampha.names.uri import Ids
from wampha.routing.ports import Ports
from wampha.routing.proposals.reconciler import Rows
from wampha.routing.runtime.work import Work
from wampha.routing.storage_settings.stores import Stores

_LIMITS = Limits()


def rows_on(ledger, counters, clock) -> Rows:
    work, ids = Work(clock, ledger), Ids(random.Random(0))
    return Rows(
        Ports(
            ledger=ledger,
            outbox=None,
            clock=clock,
            work=work,
            ids=ids,
            limits=_LIMITS,
            counters=counters,
            node=FakeLocalNode(),
            stores=Stores(),
        )
    )
