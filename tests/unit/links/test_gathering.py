"""The moment at which a node writes its messages for other nodes."""

from __future__ import annotations

from wampha.links.gathering import BUSY_READS, DELAY_S, Gathering


class Loop:
    """An event loop like the reactor: due timers, then reads, then the calls of `call_soon`."""

    def __init__(self):
        self.time = 0.0
        self.timers = []
        self.soon = []
        self.writes = []  # their times
        self.gathering = Gathering(self, lambda: self.writes.append(self.time))

    def now(self):
        return self.time

    def call_later(self, delay_s, call, *arguments):
        assert delay_s == 0
        self.timers.append((call, arguments))

    def call_soon(self, call):
        self.soon.append(call)

    def iterate(self, reads, read_s=0.0):
        while self.timers:
            call, arguments = self.timers.pop()
            call(*arguments)
        for _ in range(reads):
            self.time += read_s
            self.gathering.on_read()
        while self.soon:
            self.soon.pop()()


def test_a_quiet_node_writes_in_the_same_iteration_and_sets_no_timer():
    loop = Loop()
    for count in (1, 2, 3):
        loop.iterate(BUSY_READS - 1)
        assert len(loop.writes) == count
        assert not loop.timers


def test_a_busy_node_writes_as_soon_as_its_input_ends():
    loop = Loop()
    for _ in range(5):
        loop.iterate(BUSY_READS)
    assert not loop.writes
    loop.iterate(0)
    assert loop.writes == [0.0]
    assert not loop.timers


def test_endless_input_delays_a_message_only_briefly():
    loop = Loop()
    read_s = DELAY_S / 20
    for _ in range(100):
        loop.iterate(8, read_s)
    gaps_s = [later - earlier for earlier, later in zip([0.0, *loop.writes], [*loop.writes, loop.time], strict=True)]
    assert max(gaps_s) < DELAY_S + 3 * read_s
    assert len(loop.writes) <= 40
