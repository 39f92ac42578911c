"""A sample of each frame that ledgers exchange."""

from __future__ import annotations

from wampha.ledger import frames

EACH = [
    frames.Raft(7, 8, True, frames.Append(3, 2, 1, 0, ((b"\x00x", 2, 3),))),
    frames.Raft(7, 8, False, frames.Piece(3, 2, 9, 4, b"data", None)),
    frames.Raft(7, 8, False, frames.Piece(3, 2, 9, 4, b"", ((b"\x00x", 8, 2), (b"\x00y", 9, 3)))),
    frames.Raft(7, 8, False, frames.Taken(3, 9, 5)),
    frames.Raft(7, 8, False, frames.TimeoutNow(3)),
    frames.Raft(7, 8, False, frames.Answer(3, 9, True, False)),
    frames.Raft(7, 8, False, frames.RequestVote(3, 9, 2)),
    frames.Raft(7, 8, False, frames.Vote(3)),
    frames.Raft(7, 8, False, frames.Forwarded(b"\x00x", 4)),
    frames.Raft(7, 8, False, frames.Placed(4, None, 9, 3)),
    frames.Raft(7, 8, False, frames.PreVote(1, 9, 3)),
    frames.Raft(7, 8, False, frames.PreVoted(1, 3)),
    frames.Ping(7, 3, 11, 8, 12.5, 12.0, 9, False, False),
    frames.Ping(None, 0, 11, 8, 12.5, None, 0, True, False),
    frames.Reply(7, 3, 11, 12.5, 1.4, 99.5, 9, False, None, True),
    frames.Claim(7, 9),
    frames.State(8, True, None, 0.3, None),
    frames.Found(7, 8),
    frames.Go(7, 8, 1.5),
    frames.WantSegment(bytes(16), 8, 512),
    frames.SegmentPart(bytes(16), 8, b"data", 12),
]
