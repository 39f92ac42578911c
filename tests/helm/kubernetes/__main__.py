"""Test the chart on a real Kubernetes (`make test-kubernetes`). Other arguments go to pytest, such as `-k drain`.

Without --context, this builds the images, starts three machines with the scripts in cluster/, and stops them again.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.helm.containers import alone, podman
from tests.helm.images import build
from tests.helm.kubernetes.release import SCRIPTS
from tests.support.releases import LAST

SUBJECTS: Final = (
    "production", "operations", "capacity", "features", "volumes", "without_volumes", "lost_volumes", "sidecar",
)  # fmt: skip
FILES: Final = [str(Path(__file__).with_name(f"test_{name}.py")) for name in SUBJECTS]
IMAGE: Final = "localhost/wampha-kubernetes:test"


def save_images(archive: Path) -> None:
    """Build the three images that `--image` describes, and write them to `archive`."""
    with alone():
        images = {IMAGE: build(), f"{IMAGE}-plugins": build(target="plugins"), f"{IMAGE}-earlier": build(revision=LAST)}
        for name, image in images.items():
            podman("tag", image, name)
        podman("save", "--quiet", "--multi-image-archive", "--output", archive, *images)
        podman("rmi", *images)


@contextmanager
def own_cluster() -> Iterator[None]:
    """Run a cluster that has the images. Stop a cluster that a killed run has left."""
    with tempfile.TemporaryDirectory() as directory:
        archive = Path(directory, "images.tar")
        subprocess.run([SCRIPTS / "down.sh"], check=True)
        try:
            subprocess.run([SCRIPTS / "up.sh"], check=True)  # first, because it refuses an unsuitable host
            save_images(archive)
            subprocess.run([SCRIPTS / "load.sh", archive], check=True)
            yield
        finally:
            subprocess.run([SCRIPTS / "down.sh"], check=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--context", help="use this context of kubectl, whose machines this host must reach")
    parser.add_argument("--image", help="with --context: NAME:TAG; NAME:TAG-plugins and -earlier must exist too")
    given, others = parser.parse_known_args()
    if bool(given.context) != bool(given.image):
        parser.error("give both --context and --image, or neither; see tests/helm/kubernetes/README.md")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is stopped
    environment = {**os.environ, "KUBE_CONTEXT": given.context or "", "KUBE_IMAGE": given.image or IMAGE}
    pytest = [sys.executable, "-m", "pytest", "-v", "--capture=no", "-o", "faulthandler_timeout=0", *FILES, *others]
    if given.context:
        return subprocess.call(pytest, env=environment)
    with own_cluster():
        return subprocess.call([SCRIPTS / "in.sh", *pytest], env=environment)


if __name__ == "__main__":
    sys.exit(main())
