"""The comparison of failovers counts each message's fate."""

from bench.scenarios.failover_tally import Message, Tally


def test_a_tally_separates_waits_losses_failures_and_duplicates() -> None:
    prompt = Message(99.9, [100.0])
    retried = Message(100.0, [103.0], has_failed=True)
    duplicated = Message(100.1, [101.1, 109.0, 109.5])
    tally = Tally([prompt, retried, duplicated, Message(100.5), Message(100.6)])
    assert (tally.lost(), tally.to_retry(), tally.duplicated(), tally.longest_wait_s()) == (2, 3, 1, 3)
    assert tally.waits(failed_at=100) == [(-0.25, 0.1), (0, 3)]
    assert tally.losses(failed_at=100) == [(0.5, 0.75, "lost")]
