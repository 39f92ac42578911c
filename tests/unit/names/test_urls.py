"""URLs in logs and messages show no secret."""

from __future__ import annotations

import pytest

from wampha.names.urls import shown_error, shown_url


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://example.com:8443/a?token=secret", "https://example.com:8443/a"),
        ("https://example.com/a#secret", "https://example.com/a"),
        ("https://joe:secret@example.com/a?b=c", "https://example.com/a"),
        ("https://secret@[::1]:80/", "https://[::1]:80/"),
        ("https://joe:se/c?r#e@t@example.com/a", "https://example.com/a"),
        ("joe:secret@example.com", "example.com"),
        ("https://example.com:80/@scope/a?mail=joe@secret", "https://example.com:80/@scope/a"),
        ("ws://unix:/run/a@b.sock", "ws://unix:/run/a@b.sock"),
    ],
)
def test_a_shown_url_has_no_user_password_query_or_fragment(url: str, shown: str) -> None:
    assert shown_url(url) == shown


def test_an_error_message_loses_the_secrets_of_its_url_and_of_redirects() -> None:
    text = "no host joe:secret@a, no page /b?key=s ecret, moved to http://c/d?secret"
    assert shown_error(text, "http://joe:secret@a/b?key=s ecret") == "no host a, no page /b, moved to http://c/d"
