"""Run `make test` in a fresh clone, on the newest Python that setup.cfg names.

If that Python is not on the PATH, micromamba installs it into a temporary directory. Other arguments go to pytest.
"""

from __future__ import annotations

import argparse
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]


def newest_version() -> str:
    minors = re.findall(r"Programming Language :: Python :: 3\.(\d+)", (ROOT / "setup.cfg").read_text())
    return f"3.{max(map(int, minors))}"


def interpreter(version: str, directory: Path) -> Path:
    """Return a Python of this version. Install it into `directory` if the PATH has none."""
    name = f"python{version}"
    if found := shutil.which(name):
        return Path(found)
    if not shutil.which("micromamba"):
        sys.exit(f"wampha: cannot test Python {version}. Put {name} or micromamba on the PATH.")
    options = ["--yes", "--quiet", "--override-channels", "--channel=conda-forge", f"--prefix={directory}"]
    subprocess.run(["micromamba", "create", *options, f"python={version}"], check=True)
    return directory / "bin" / name


def main() -> int:
    _, for_pytest = argparse.ArgumentParser(description=__doc__).parse_known_args()
    with tempfile.TemporaryDirectory() as scratch:
        python = interpreter(newest_version(), Path(scratch, "python"))
        subprocess.run([python, "--version"], check=True)
        clone = Path(scratch, "clone")
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
        variables = [f"PYTHON={shlex.quote(str(python))}", f"ARGS={shlex.join(for_pytest)}"]
        return subprocess.call(["make", "test", *variables], cwd=clone)


if __name__ == "__main__":
    sys.exit(main())
