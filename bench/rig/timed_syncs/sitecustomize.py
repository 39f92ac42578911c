"""Replace each sync of a file with a pause. Python imports this file at its start if PYTHONPATH has its directory.

The file that `SYNC_TIME_FILE` names has the pause in seconds, so that a benchmark can change it for a running node.
"""

import os
import time
from pathlib import Path


def _pause(_: object) -> None:
    time.sleep(float(Path(os.environ["SYNC_TIME_FILE"]).read_text() or 0))


os.fdatasync = _pause  # type: ignore[assignment]  # no caller names the argument
