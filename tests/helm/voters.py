"""Change the chart's voters from three to five and back under load, with volumes, in a toy Kubernetes.

    python -m tests.helm.voters

Only the clients of the two removed pods may be interrupted. Needs root, podman and `make container-tools`.
"""

from __future__ import annotations

from tests.helm.containers import alone
from tests.helm.editions import of_working_tree
from tests.helm.install import Life
from tests.helm.kube import Kubernetes
from tests.helm.release import Release


def main() -> None:
    with alone():
        edition = of_working_tree()
        with Kubernetes() as kubernetes, Release(kubernetes) as release:
            life = Life(kubernetes, release, print)
            try:
                life.install(edition, persistence={"enabled": True})
                with life.under_load():
                    life.scale_voters()
            except BaseException:
                print(life.logs())
                raise
            life.check_logs()
            life.uninstall()
            assert not life.problems, life.problems


if __name__ == "__main__":
    main()
