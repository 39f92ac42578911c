"""The figures of `python -m bench` match its samples."""

from bench.figures.tables import Tables
from bench.peers.measure import Sample, add_figures
from bench.rig.command import Report
from bench.rig.load import Reading


def reading(cpu_s: float, **changes: object) -> Reading:
    figures: dict[str, object] = {
        "operations": 100_000,
        "seconds": 2.0,
        "router_cpu_s": [cpu_s],
        "rss_start_kib": [1000],
        "rss_end_kib": [1000],
        "load_cpu_s": 0.5,
        "cpu_source": "schedstat",
        "sessions": 2,
        "lost": 0,
        "duplicated": 0,
        "reordered": 0,
        "damaged": 0,
        "failure": "",
    }
    return Reading(**{**figures, **changes})  # type: ignore[arg-type] # a table of mixed types


def sample(number: int, router: str, read: Reading, case: str = "p16") -> Sample:
    return Sample(round=number, router=router, case=case, transport="ws/json", reading=read)


def reported(*samples: Sample) -> Report:
    add_figures(samples, report := Report())
    return report


def test_the_ratio_is_the_median_of_the_ratios_of_each_round() -> None:
    pairs = enumerate([(5.0, 10.0), (40.0, 40.0), (30.0, 90.0)])
    routers = ("crossbar", "wampha")
    report = reported(*(sample(at, routers[side], reading(pair[side])) for at, pair in pairs for side in (0, 1)))
    assert str(Tables(report.figures)).endswith("| `p16` event | 400 (100-900) | 300 (50-400) | 2 (1-3) |")


def test_a_round_without_one_of_the_routers_gives_no_ratio() -> None:
    (figure,) = reported(sample(1, "crossbar", reading(10.0)), sample(2, "wampha", reading(1.0))).figures
    assert figure.peers == []


def test_a_faulty_or_failed_run_is_named_and_gives_no_figure() -> None:
    report = reported(
        sample(1, "crossbar", reading(10.0, lost=3, damaged=1)),
        sample(1, "wampha", reading(0.0, operations=0, failure="cannot connect")),
    )
    assert report.figures == []
    assert report.faults == ["crossbar, p16, ws/json: 3 lost, 1 damaged", "wampha, p16, ws/json: cannot connect"]


def test_a_forwarded_event_counts_the_time_of_all_nodes() -> None:
    (figure,) = reported(sample(1, "wampha", reading(0.0, router_cpu_s=[1.0, 2.0, 0.5]), "forward")).figures
    assert figure.value == 35
