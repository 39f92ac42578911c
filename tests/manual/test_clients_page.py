"""`docs/development/client-tests.md` shows all recorded results."""

from __future__ import annotations

from tests.clients.page import PAGE, page
from tests.clients.results import Results


def test_the_page_matches_the_results() -> None:
    assert PAGE.read_text() == page(Results()), "run: make clients"


def test_no_cell_is_empty() -> None:
    assert "not tried**" not in PAGE.read_text()
