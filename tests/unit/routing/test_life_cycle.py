"""Each object of a router that can handle an event of the life cycle gets that event, exactly once."""

import inspect
import sys
from collections import Counter
from functools import wraps

import pytest

from tests.support.core import Node
from wampha.routing.router import Router
from wampha.routing.runtime.life_cycle import Part

EVENTS = {
    "ticked": lambda router: router.ticked(),
    "installed": lambda router: router.installed(),
    "reset": lambda router: router.fenced("a test"),
    "stop": lambda router: router.close(),
}


def classes_with(event):
    """Return the classes of `routing/` that implement the event themselves or inherit that, with or without `Part`."""
    modules = [module for name, module in sys.modules.items() if name.startswith("wampha.routing.")]
    classes = {each for module in modules for each in vars(module).values() if inspect.isclass(each)}
    return [
        each
        for each in classes - {Router}
        if each.__module__.startswith("wampha.routing.") and getattr(each, event, None) not in (None, vars(Part)[event])
    ]


@pytest.mark.parametrize("event", EVENTS)
def test_no_part_misses_an_event_or_gets_it_twice(event, monkeypatch):
    built, calls = [], Counter()

    def watch(kind, create, handle):
        @wraps(create)
        def creating(self, *args, **kwargs):
            if type(self) is kind:
                built.append(self)
            create(self, *args, **kwargs)

        def handling(self):
            calls[id(self)] += type(self) is kind
            handle(self)

        monkeypatch.setattr(kind, "__init__", creating)
        monkeypatch.setattr(kind, event, handling)

    for found in [(kind, kind.__init__, getattr(kind, event)) for kind in classes_with(event)]:
        watch(*found)
    router = Node().router
    calls.clear()

    EVENTS[event](router)

    assert len(built) > 10
    assert {type(each).__name__: calls[id(each)] for each in built if calls[id(each)] != 1} == {}
