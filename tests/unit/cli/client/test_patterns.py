"""Warnings about wildcard characters in a URI."""

from __future__ import annotations

import pytest

from wampha.cli.client.patterns import warn_about_wildcards


@pytest.mark.parametrize(
    ("typed", "better"),
    [
        ("com.example.*", "--match prefix com.example."),
        ("com.example.>", "--match prefix com.example."),
        ("com/example/#", "--match prefix com.example."),
        ("*", "--match prefix ''"),
        ("com.*.created", "--match wildcard com..created"),
        ("com/+/created", "--match wildcard com..created"),
        ("com.*.*", "--match wildcard com.."),
    ],
)
@pytest.mark.parametrize("match", ["exact", "prefix", "wildcard"])
def test_a_wildcard_gets_a_match_suggestion(
    capsys: pytest.CaptureFixture[str], typed: str, better: str, match: str
) -> None:
    warn_about_wildcards(typed, match)
    assert capsys.readouterr().err.rstrip("\n").endswith(f"for a pattern, use: {better}")


def test_publishing_to_a_pattern_gets_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    warn_about_wildcards("com.example.*", None)
    assert "cannot publish to a pattern" in capsys.readouterr().err


@pytest.mark.parametrize(("uri", "match"), [("com.example.hello", "exact"), ("com.", "prefix"), ("a*b", "exact")])
def test_an_ordinary_uri_gets_no_warning(capsys: pytest.CaptureFixture[str], uri: str, match: str) -> None:
    warn_about_wildcards(uri, match)
    assert capsys.readouterr().err == ""
