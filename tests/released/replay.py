"""Apply log entries with the `wampha` on the path: `python replay.py < INPUT > OUTPUT`, both in MessagePack."""

import sys

import msgspec
from wampha.metrics import Counters  # the path in 0.14.0, whose code runs this script

from wampha.state.machine import Machine


def main() -> None:
    """Read the entries, and the snapshots to install after some of them. Write the snapshot after each entry."""
    entries, installs, empty_histories_max = msgspec.msgpack.decode(sys.stdin.buffer.read())
    (module,) = (each for each in list(sys.modules.values()) if "EMPTY_HISTORIES_MAX" in vars(each))
    limit = module.EMPTY_HISTORIES_MAX
    module.EMPTY_HISTORIES_MAX = empty_histories_max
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
