"""Apply log entries with the `wampha` on the path: `python replay.py < INPUT > OUTPUT`, both in MessagePack."""

import sys

import msgspec

from wampha.base.metrics import Counters
from wampha.state import apply_histories
from wampha.state.machine import Machine


def main() -> None:
    """Read the entries, and the snapshots to install after some of them. Write the snapshot after each entry."""
    entries, installs, empty_histories_max = msgspec.msgpack.decode(sys.stdin.buffer.read())
    limit = apply_histories.EMPTY_HISTORIES_MAX
    apply_histories.EMPTY_HISTORIES_MAX = empty_histories_max
    machine = Machine(Counters())
    snapshots = []
    for index, entry in enumerate(entries, 1):
        machine.apply(index, entry)
        snapshots.append(machine.snapshot())
        if index in installs:
            machine.restore(installs[index])
    sys.stdout.buffer.write(msgspec.msgpack.encode((limit, snapshots)))


if __name__ == "__main__":
    main()
