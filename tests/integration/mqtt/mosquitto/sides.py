"""Clients on the two sides of a bridge between brokers."""

from __future__ import annotations

import time

from tests.support.mqtt import connect
from tests.support.nodes import START_S, eventually


class Side:
    """A client of one broker, which subscribes to the bridged topics."""

    def __init__(self, stack, port, name):
        self.client = stack.enter_context(connect(port))
        self.client.subscribe(f"{name}/#")
        self._port, self._name, self._heard = port, name, []

    def publish(self, topic, text, *, retain=False):
        assert self.client.publish(f"{self._name}/{topic}", text, 1, retain) == 0

    def heard(self, topic):
        self._heard += self.client.pending()
        return [each.payload.decode() for each in self._heard if each.topic == f"{self._name}/{topic}"]

    def retained(self, wanted=""):
        with connect(self._port) as reader:
            reader.subscribe(wanted or f"{self._name}/#")
            found = [each for each in reader.pending() if each.retain]  # a repeated mark may still be on its way
            return {each.topic.partition("/")[2]: each.payload.decode() for each in found}


def settle(site, centre):
    """Wait until a message has crossed the bridge in each direction, and so has all that came before it."""
    for sender, receiver in ((centre, site), (site, centre), (centre, site)):
        mark = str(time.monotonic())

        def has_crossed(sender=sender, receiver=receiver, mark=mark):
            sender.publish("mark", mark)
            return mark in receiver.heard("mark")

        eventually(has_crossed, 2 * START_S, "a message across the bridge", poll_s=0.2)
