"""Search for harmful inputs: `python -m tests.fuzz --runs 1000000 json`.

With atheris installed (`make fuzz`), coverage guides the search. Otherwise inputs are random mutations. Interesting
inputs are saved in `.fuzz/TARGET`, where the next run continues. `--keep` reduces those and the corpus to a small set
with the same line and branch coverage, and writes it to `corpus/`.

A harmful input ends the run, and is printed or saved as `.fuzz/TARGET-crash-*`. A failure may need several inputs, so
`.fuzz/TARGET-former.txt` also lists the preceding ones, for `--replay`.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from hashlib import sha256
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Final

from tests.fuzz.mutation import mutations

if TYPE_CHECKING:
    from tests.fuzz.targets import Target

FOUND: Final = Path(".fuzz")
SLOW_S: Final = 10  # a slower input counts as a failure
MEMORY_MIB: Final = 2048
_FRAMES: Final = "wampha.transport.output.frames"
GUIDES: Final = {  # targets that instrument only these modules; all would double the time per input
    "rawsocket-framing": {"wampha.transport.rawsocket", _FRAMES},
    "websocket-framing": {
        "wampha.transport.websocket.protocol",
        "wampha.transport.websocket.message_batching",
        _FRAMES,
    },
    "websocket-compressed": {"wampha.transport.websocket.compressed", "wampha.transport.websocket.deflate"},
    "websocket-request": {
        "wampha.transport.websocket.protocol",
        "wampha.transport.http.responses",
        "autobahn.websocket.protocol",
    },
    "proxy-header": {"wampha.transport.proxies.proxy_protocol", "wampha.transport.proxies.forwarded_client"},
    "forwarded": {"wampha.transport.proxies.forwarded", "wampha.transport.proxies.forwarded_client"},
    "link-framing": {f"wampha.links.{name}" for name in ("channels", "frames", "link", "stream")},
}
FORMER_MAX: Final = 100_000  # inputs saved from before a failing one


def arguments(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument("target", help="one of tests/fuzz/targets.py")
    parser.add_argument("--runs", type=int, default=1_000_000, help="inputs (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=0, help="end after so many; 0: never (default)")
    parser.add_argument("--octets", action="store_true", help="mutate by octets alone: more inputs, less deep ones")
    parser.add_argument("--wide", action="store_true", help="be guided by all code, where few modules are the rule")
    parser.add_argument("--replay", type=Path, help="run the inputs of such a file, and look for no others")
    parser.add_argument("--keep", action="store_true", help="do not look for any, choose from those that were found")
    return parser.parse_args(argv)


def watched(name: str, target: Target) -> Callable[[bytes], None]:
    """Wrap a target so that a failure also saves the preceding inputs, which shaped the node's state."""
    from twisted.logger import globalLogPublisher

    from tests.fuzz.targets import Watch

    watch = Watch()
    globalLogPublisher.addObserver(watch)

    former: deque[bytes] = deque(maxlen=FORMER_MAX)

    def one(data: bytes) -> None:
        former.append(data)
        try:
            watch.run(target, data)
        except BaseException:
            lines = "".join(f"{each.hex()}\n" for each in former)
            (FOUND / f"{name}-former.txt").write_text(lines)
            raise

    return one


def start(folder: Path, name: str, target: Target) -> list[bytes]:
    """Write the initial inputs to `folder`, and return them."""
    from tests.fuzz.corpus import kept

    folder.mkdir(parents=True, exist_ok=True)
    for data in (*target.seeds(), *kept(name)):
        (folder / sha256(data).hexdigest()[:24]).write_bytes(data)
    return found(folder)


def found(folder: Path) -> list[bytes]:
    """Return the inputs in `folder`, shortest first."""
    return sorted((path.read_bytes() for path in folder.iterdir()), key=lambda data: (len(data), data))


def modules(package: str) -> Iterator[str]:
    """The names of all modules of a package."""
    spec = find_spec(package)
    assert spec is not None and spec.submodule_search_locations
    root = Path(spec.submodule_search_locations[0])
    for path in root.rglob("*.py"):
        yield ".".join((package, *path.relative_to(root).with_suffix("").parts)).removesuffix(".__init__")


def guided(name: str, runs: int, seconds: int, octets: bool, wide: bool) -> None:
    """Search with atheris, which ends the process."""
    import atheris
    from atheris.import_hook import HookManager

    packages = {"wampha", "autobahn"}
    guides = None if wide else GUIDES.get(name)
    aside = {each for package in packages for each in modules(package)} - guides if guides else set()
    # Like `atheris.instrument_imports`, but that always traces comparisons too, which takes 20 % longer.
    with HookManager(packages, aside, enable_loader_override=True, trace_dataflow=not aside):
        from tests.fuzz.targets import TARGETS
    target = TARGETS[name]
    steering, run = None if octets else target.steering(), watched(name, target)
    folder = FOUND / name
    start(folder, name, target)
    flags = {
        "runs": runs,
        "max_total_time": seconds,
        "max_len": target.bytes_max,
        "timeout": SLOW_S,
        "rss_limit_mb": MEMORY_MIB,
        "artifact_prefix": f"{FOUND / name}-",
        "print_final_stats": 1,
        "verbosity": 1,
        "keep_seed": int(name in GUIDES),  # some seeds differ only in code that is not instrumented
        "mutate_depth": 5 if steering is None else 1,  # one grammar mutation changes enough
    }
    argv = [sys.argv[0], *(f"-{flag}={value}" for flag, value in flags.items()), str(folder)]
    if steering is None:
        atheris.Setup(argv, run)
    else:

        def mutator(data: bytes, size_max: int, seed: int) -> bytes:
            bytewise = lambda octets: bytes(atheris.Mutate(octets, max(len(octets) + 8, 16)))  # noqa: E731
            return steering.mutated(data, Random(seed), bytewise)[:size_max]

        atheris.Setup(argv, run, custom_mutator=mutator)
    gc.freeze()  # existing objects are never freed
    gc.set_threshold(20_000, 20, 20)
    atheris.Fuzz()


def unguided(name: str, runs: int, seconds: int, octets: bool) -> None:
    """Fuzz with random mutations, without coverage guidance."""
    from tests.fuzz.targets import TARGETS

    target = TARGETS[name]
    corpus, run, began, done = start(FOUND / name, name, target), watched(name, target), time.monotonic(), 0
    steering = None if octets else target.steering()
    for data in islice(mutations(corpus, f"{name} {time.time_ns()}", steering), runs):
        try:
            run(data)
        except BaseException:
            print(f"this input does harm: {data.hex()}", file=sys.stderr)
            raise
        done += 1
        if seconds and time.monotonic() - began > seconds:
            break
    print(f"{name}: {done} inputs in {time.monotonic() - began:.0f} s, not guided")


def choose(name: str) -> None:
    """Reduce the inputs to the shortest ones with the same total coverage."""
    from tests.fuzz.corpus import keep, kept, least
    from tests.fuzz.targets import TARGETS

    target = TARGETS[name]
    seeds = target.seeds()
    chosen = least(target, seeds=seeds, found=[*found(FOUND / name), *kept(name)])
    keep(name, chosen)
    print(f"{name}: {len(chosen)} inputs are kept beside {len(seeds)} seeds")


def replay(name: str, path: Path) -> None:
    """Replay saved inputs in order."""
    from tests.fuzz.targets import TARGETS

    run = watched(name, TARGETS[name])
    for line in path.read_text().splitlines():
        run(bytes.fromhex(line))


def main(argv: Sequence[str]) -> None:
    options = arguments(argv)
    if options.replay:
        replay(options.target, options.replay)
        return
    if options.keep:
        choose(options.target)
        return
    try:
        import atheris  # noqa: F401 - only whether it is there
    except ImportError:
        unguided(options.target, options.runs, options.seconds, options.octets)
    else:
        guided(options.target, options.runs, options.seconds, options.octets, options.wide)


if __name__ == "__main__":
    main(sys.argv[1:])
