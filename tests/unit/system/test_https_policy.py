"""The CAs are read once for each host, and each host is verified under its own name."""

from __future__ import annotations

from wampha.system.https_policy import https_policy


def test_connections_to_one_host_share_their_tls_settings() -> None:
    policy = https_policy()
    first = policy.creatorForNetloc(b"a.example.com", 443)
    assert policy.creatorForNetloc(b"b.example.com", 443) is not first
    assert policy.creatorForNetloc(b"a.example.com", 443) is first
