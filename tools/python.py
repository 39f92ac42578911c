"""Print the interpreter for the virtual environments: this one, or the system's optimized build of the same version.

A build without `--enable-optimizations`, the default in pyenv, needs up to 1.3 times the CPU time.
"""

import shlex
import subprocess
import sys
import sysconfig
from pathlib import Path

# Some dependencies are compiled, so they need the headers.
IS_COMPLETE = "import ensurepip, os, sysconfig; os.stat(sysconfig.get_path('include') + '/Python.h')"


def choose(own: str, options: str, system: Path) -> str:
    """Return `system` if `own` was built with these options and lacks optimization, and `system` can replace it."""
    if "--enable-optimizations" in options or not system.exists():
        return own
    return own if subprocess.call([system, "-c", IS_COMPLETE], stderr=subprocess.DEVNULL) else str(system)


if __name__ == "__main__":
    same_version = Path("/usr/bin/python" + sysconfig.get_python_version())
    chosen = choose(sys.executable, sysconfig.get_config_var("CONFIG_ARGS") or "", same_version)
    print(shlex.quote(chosen))
