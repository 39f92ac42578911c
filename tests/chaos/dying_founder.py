"""Run a node that kills itself with SIGKILL at one step of founding a cluster.

python dying_founder.py STEP TWISTD ARGUMENT...
"""

from __future__ import annotations

import os
import runpy
import signal
import sys
from typing import Final

from wampha.ledger.founding import pledges
from wampha.ledger.founding.initial_data import InitialDataSender

# step -> the name that the founder calls at this step
STEPS: Final = {
    "after the pledges": (pledges, "initial_data"),
    "after the first piece": (InitialDataSender, "on_taken"),
    "before go": (pledges.Proposing, "_start_cluster"),
}


def main() -> None:
    owner, name = STEPS[sys.argv[1]]
    assert hasattr(owner, name), name
    setattr(owner, name, lambda *_: os.kill(os.getpid(), signal.SIGKILL))
    del sys.argv[:2]
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    main()
