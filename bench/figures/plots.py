"""Draw figures as SVG. A plot fits a phone's screen, has its own background, and follows the reader's dark mode."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from html import escape
from math import ceil, inf, log10
from typing import Final

from msgspec.structs import replace

from bench.figures.results import Figure, Value
from bench.figures.tables import number

Panel = tuple[int, list[str]]  # its height and its elements

WIDTH: Final = 420
_OURS: Final = "#2f81f7"
_COLOURS: Final = {"Crossbar.io": "#db6d28", "NATS": "#2da44e", "Mosquitto": "#a371f7", "HAProxy": "#bf4b8a"}
_LEFT, _RIGHT = 48, WIDTH - 16  # of a curve
_CALLS: Final = "#bf8700"
_LOST: Final = "#e5534b"
_UNANSWERED: Final = "#a371f7"
_FIRST_S: Final = -2  # of a failover's plot
_LAST_S: Final = 14
_GAP_S: Final = 0.5  # a curve ends where no message of such a period arrived
_CELL_WIDTH: Final = 112
_CELL_HEIGHT: Final = 56
_STYLE: Final = (
    "text{font:12px sans-serif;fill:#1f2328}.paper{fill:#fff}.fault{fill:#ffd8b5}line{stroke:#d1d9e0}"
    "@media(prefers-color-scheme:dark){text{fill:#e6edf3}.paper{fill:#0d1117}.fault{fill:#5a3a1c}line{stroke:#3d444d}}"
)


def _series(figures: Sequence[Figure]) -> Iterator[tuple[str, str, Value]]:
    """Yield the label, colour and value of Wampha and its peers in each case."""
    for figure in figures:
        case = f", {figure.case}" if figure.case else ""
        yield f"Wampha{case}", _OURS, figure
        yield from ((peer.name + case, _COLOURS.get(peer.name, "#8c959f"), peer) for peer in figure.peers)


def _text(x: float, y: float, text: str, anchor: str = "start", style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" style="{style}">{escape(text)}</text>'


def _title(text: str) -> str:
    return _text(8, 20, text.replace("`", ""), style="font-weight:bold")


def _grid(y: float, label: str) -> list[str]:
    return [f'<line x1="{_LEFT}" x2="{_RIGHT}" y1="{y:.0f}" y2="{y:.0f}"/>', _text(_LEFT - 4, y + 4, label, "end")]


def _curve(points: Iterator[tuple[float, float]], colour: str, width: float = 1.6) -> str:
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="{width}"/>'


def bars(figures: Sequence[Figure]) -> Iterator[Panel]:
    """Draw one bar for each server and case."""
    shown = [(label, colour, each.value) for label, colour, each in _series(figures) if each.value is not None]
    left, most = 20 + 6.6 * max(len(label) for label, _, _ in shown), max(value for _, _, value in shown) or 1
    elements = [_title(figures[0].name)]
    for at, (label, colour, value) in enumerate(shown):
        y, length = 30 + 19 * at, max(1, (WIDTH - 60 - left) * value / most)
        elements.append(f'<rect x="{left:.0f}" y="{y}" width="{length:.1f}" height="14" fill="{colour}"/>')
        elements += [_text(left - 6, y + 11, label, "end"), _text(left + length + 5, y + 11, number(value))]
    yield 36 + 19 * len(shown), elements


def bar_columns(
    corner: str, headings: Sequence[str], groups: Mapping[str, Mapping[str, Sequence[float]]]
) -> Iterator[Panel]:
    """Draw a table whose cells are bars of one scale. Each group has a title, and rows with labels."""
    left = 188
    step = (WIDTH - left) / len(headings)
    most = max(max(values) for rows in groups.values() for values in rows.values()) or 1
    elements = [_text(8, 49, corner)]
    for column, heading in enumerate(headings):
        for y, words in zip((19, 34, 49), heading.capitalize().split(maxsplit=2), strict=False):
            elements.append(_text(left + step * column, y, words, style="font-weight:bold"))
    yield 57, elements
    for title, rows in groups.items():
        elements = [f'<line x1="8" x2="{WIDTH - 8}"/>', _title(title)]
        for row, (label, values) in enumerate(rows.items()):
            y = 28 + 19 * row
            colour = _COLOURS.get(label.partition(",")[0], _OURS)
            elements.append(_text(8, y + 11, label))
            for column, value in enumerate(values):
                x = left + step * column
                length = ceil((step - 36) * value / most)
                elements.append(f'<rect x="{x:.0f}" y="{y}" width="{length}" height="14" fill="{colour}"/>')
                elements.append(_text(x + length + 4, y + 11, number(value), style="" if value else "opacity:.6"))
        yield 34 + 19 * len(rows), elements


def timeline(figures: Sequence[Figure]) -> Iterator[Panel]:
    """Draw a percentage for each second, with each fault's initial in the background."""
    for label, colour, each in _series(figures):
        if not each.points:
            continue
        scale = (_RIGHT - _LEFT) / max(1, each.points[-1][0])
        elements = [_title(f"{label}: {figures[0].name}")]
        for start, end, name in each.spans:
            x, width = _LEFT + start * scale, max(1, end - start) * scale
            elements.append(f'<rect class="fault" x="{x:.1f}" y="40" width="{width:.1f}" height="60"/>')
            elements.append(_text(x, 36, name[0].upper(), style="font-size:9px"))
        elements += [part for share in (0, 50, 100) for part in _grid(100 - 0.6 * share, str(share))]
        elements.append(_curve(((_LEFT + x * scale, 100 - 0.6 * y) for x, y in each.points), colour))
        yield 118, [*elements, _text(_RIGHT, 114, f"{each.points[-1][0]:.0f} s", "end")]


def latency(figures: Sequence[Figure]) -> Iterator[Panel]:
    """Draw the 99th percentile of latency, in ms, against deliveries per second. Both axes are logarithmic."""

    def place(rate: float, ms: float) -> tuple[float, float]:
        return _LEFT + (_RIGHT - _LEFT) * (log10(max(rate, 700)) - 2.8) / 3.2, 150 - 20 * (log10(max(ms, 0.1)) + 1)

    elements = [_title(figures[0].name)]
    for ms, label in ((0.1, "0.1 ms"), (1, "1 ms"), (10, "10 ms"), (100, "0.1 s"), (1000, "1 s")):
        elements += _grid(place(1, ms)[1], label)
    elements += [_text(place(rate, 1)[0], 165, number(rate), "middle") for rate in (1000, 10_000, 100_000)]
    for at, (label, colour, each) in enumerate(_series(figures)):
        elements.append(_curve((place(*point) for point in each.points), colour))
        elements.append(_text(_LEFT + 90 * at, 38, label, style=f"fill:{colour};font-weight:bold"))
    yield 190, [*elements, _text(_RIGHT, 181, "deliveries per second", "end")]


def failover(figures: Sequence[Figure]) -> Iterator[Panel]:
    """Draw the waits around a failure, with a row for each setup and a column for each kind of failure.

    The figures are named `FAILURE: SETUP`. Each name has two curves: first the calls, and then the stored events.
    """
    rows: dict[str, dict[str, list[Figure]]] = {}  # setup -> failure -> its curves
    for figure in figures:
        if figure.points:
            failure, _, setup = figure.name.partition(": ")
            rows.setdefault(setup, {}).setdefault(failure, []).append(figure)
    longest_s = max((wait for each in figures for _, wait in each.points), default=1)
    top_s = 2 * ceil(longest_s / 2)
    legend = [_title("How long a message takes when a node fails")]
    legend += [*_key(8, 40, "call", _CALLS), *_key(148, 40, "stored event", _OURS)]
    legend += [*_key(8, 57, "unanswered calls", _UNANSWERED), *_key(148, 57, "stored events lost", _LOST)]
    yield 63, legend
    columns = list(dict.fromkeys(failure for cells in rows.values() for failure in cells))
    for setup, cells in rows.items():
        elements = [_title(setup), _text(36, 46, f"{top_s} s", "end"), _text(36, 46 + _CELL_HEIGHT, "0 s", "end")]
        for failure, (calls, stored) in cells.items():
            column = columns.index(failure)
            cell = "".join(_failover_cell(failure, calls, stored, top_s))
            elements.append(f'<g transform="translate({42 + column * (_CELL_WIDTH + 16)} 42)">{cell}</g>')
        yield _CELL_HEIGHT + 66, elements
    yield 22, [_text(WIDTH / 2, 14, "time of sending, in seconds after the failure", "middle")]


def _key(x: int, y: int, label: str, colour: str) -> list[str]:
    return [f'<rect x="{x}" y="{y - 7}" width="14" height="5" fill="{colour}"/>', _text(x + 19, y, label)]


def _failover_cell(failure: str, calls: Figure, stored: Figure, top_s: float) -> Iterator[str]:
    def x_of(seconds: float) -> float:
        return _CELL_WIDTH * (seconds - _FIRST_S) / (_LAST_S - _FIRST_S)

    yield _text(_CELL_WIDTH / 2, -5, failure, "middle")
    for y in (0, _CELL_HEIGHT // 2, _CELL_HEIGHT):
        yield f'<line x2="{_CELL_WIDTH}" y1="{y}" y2="{y}"/>'
    for seconds in range(0, _LAST_S, 5):
        yield f'<line x1="{x_of(seconds)}" x2="{x_of(seconds)}" y2="{_CELL_HEIGHT}"/>'
        yield _text(x_of(seconds), _CELL_HEIGHT + 20, str(seconds), "middle")
    for figure, colour, y in ((calls, _UNANSWERED, 0), (stored, _LOST, _CELL_HEIGHT + 3)):
        for start, end, _ in figure.spans:
            if _FIRST_S <= start < _LAST_S:
                width = x_of(end) - x_of(start) + 0.5  # neighbours overlap, or seams would show
                yield f'<rect x="{x_of(start)}" y="{y}" width="{width}" height="5" fill="{colour}"/>'
    for figure, colour, width in ((calls, _CALLS, 3.4), (stored, _OURS, 1.6)):  # they often coincide
        shown = [(at, wait) for at, wait in figure.points if _FIRST_S <= at <= _LAST_S]
        for piece in _split_at_gaps(shown):
            yield _curve(((x_of(at), _CELL_HEIGHT * (1 - wait / top_s)) for at, wait in piece), colour, width)


def _split_at_gaps(points: Sequence[tuple[float, float]]) -> list[list[tuple[float, float]]]:
    """Split a curve, because a line across lost messages would show waits that no message had."""
    pieces: list[list[tuple[float, float]]] = []
    previous_at = -inf
    for at, wait in points:
        if at - previous_at > _GAP_S:
            pieces.append([])
        pieces[-1].append((at, wait))
        previous_at = at
    return pieces


KINDS: Final[dict[str, Callable[[Sequence[Figure]], Iterator[Panel]]]] = {
    each.__name__: each for each in (bars, timeline, latency)
}


def draw(kind: str, titles: Mapping[str, str], figures: Sequence[Figure]) -> str:
    """Return a plot of the measured figures whose names have a title in `titles`."""
    panels: list[Panel] = []
    for name, title in titles.items():
        if chosen := [replace(each, name=title) for each in figures if each.name == name]:
            panels += KINDS[kind](chosen)
    return image(panels)


def image(panels: Iterable[Panel]) -> str:
    """Return a plot with these panels from top to bottom."""
    height = 0
    groups = []
    for own, elements in panels:
        groups.append(f'<g transform="translate(0 {height})">{"".join(elements)}</g>')
        height += own
    size = f'width="{WIDTH}" height="{height + 4}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height + 4}">'
    return "\n".join([head, f'<style>{_STYLE}</style><rect class="paper" {size}/>', *groups, "</svg>\n"])
