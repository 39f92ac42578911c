"""Measure the download size, the startup time and the idle memory."""

from __future__ import annotations

from typing import Final

from bench.rig.process import running
from bench.rig.routers import Router
from bench.scenarios import packages
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup, each, part
from tests.helm import containers, images

STARTS: Final = 5


def measure(setup: Setup, record: Recorder) -> None:
    """Measure the sizes, then the startup times."""
    routers = [setup.wampha, *setup.peers]
    each(record, routers, lambda router: _weigh(setup, record, router))
    with part(record, "wampha's image"):
        _image(setup, record)
    each(record, routers, lambda router: _start(setup, record, router))


def _weigh(setup: Setup, record: Recorder, router: Router) -> None:
    files = packages.of_router(router.name)
    if not setup.short:
        record.add(router.name, "packages, compressed, MB", [packages.compressed_mb(files)])
    record.add(router.name, "packages, unpacked, MB", [packages.unpacked_mb(files)])
    record.tell(f"{router.name}: largest packages, MB: {packages.largest(files)}")


def _image(setup: Setup, record: Recorder) -> None:
    """Measure the working tree's container image, including the base system."""
    if setup.short:
        record.absent("wampha's image", "built by the full form only")
        return
    if why := containers.why_impossible():
        record.absent("wampha's image", why)
        return
    with containers.alone():
        tag = images.build()
        record.add("wampha", "image, compressed, MB", [images.compressed_bytes(tag) / 1e6])
        record.add("wampha", "image, unpacked, MB", [images.unpacked_bytes(tag) / 1e6])


def _start(setup: Setup, record: Recorder, router: Router) -> None:
    took, idle = [], []
    for _ in range(1 if setup.short else STARTS):
        with running([router.node()], pinned=True) as (process,):
            took.append(process.start_s)
            setup.settle()
            idle.append(process.rss_kib() * 1024 / 1e6)
    record.add(router.name, "from start to first session, s", took)
    record.add(router.name, "memory without clients, MB", idle)
