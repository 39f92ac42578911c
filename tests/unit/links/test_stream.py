"""Which messages a stream keeps, acknowledges and reports as lost."""

from __future__ import annotations

from itertools import count, islice
from unittest.mock import Mock

import pytest
from msgspec import msgpack, structs

from tests.unit.links.harness import forward
from wampha.base.metrics import Counters
from wampha.links import stream as stream_module
from wampha.links.channels import DataCarrier
from wampha.links.frames import Ack, Batch, FrameError, FrameReader, Resume, decode_data
from wampha.links.stream import ACK_BYTES, Loss, State, Stream
from wampha.messages.payload import NOTHING
from wampha.messages.relayed import THE_ROUTER, Invoke, Relayed
from wampha.state.commands import Incarnation

MIB = 1024 * 1024


def new(ring_bytes_max: int = MIB) -> Stream:
    names = count(7)
    return Stream(
        peer=Incarnation("n2", 2), new_id=lambda: next(names), frame_bytes_max=2 * MIB, ring_bytes_max=ring_bytes_max
    )


def flowing(ring_bytes_max: int = MIB) -> Stream:
    """Return a stream that is connected to a new peer."""
    stream = new(ring_bytes_max)
    assert stream.connect() == Resume(7, 0, 0, 1, 7, 2 * MIB)
    assert stream.resume(Resume(100, 0, 0, 1, 100)) == (None, None)
    return stream


def numbers(data: bytes) -> list[int]:
    """Return the sequence numbers of the messages in `data`."""
    return [number for batch in batches(data) for number in batch]


def batches(data: bytes) -> list[list[int]]:
    """Return the sequence numbers of each batch in `data`."""
    found = [decode_data(body) for body in FrameReader(2 * MIB).frames(data)]
    assert all(isinstance(each, Batch) for each in found)
    return [list(range(each.first, each.first + len(each.relayed))) for each in found]


def taken(stream: Stream) -> list[int]:
    stream.seal()
    return numbers(b"".join(iter(lambda: stream.take(MIB), b"")))


def append(stream: Stream, message: Relayed) -> None:
    """Add a message as `Streams.forward` does: a broken stream refuses it."""
    if stream.state is State.BROKEN:
        stream.refuse(message)
    else:
        stream.gathered.append(message)


def send(stream: Stream, count: int, *, chunks: bool = False) -> None:
    """Send messages, optionally each in its own chunk."""
    for _ in range(count):
        append(stream, forward())
        if chunks:
            assert len(taken(stream)) == 1


def accept(stream: Stream, number: int) -> Loss | None:
    """Receive a message as `DataCarrier` does."""
    missing = stream.accept(number, 1)
    stream.received += 1
    return missing


def test_nothing_is_sent_before_the_peers_resume():
    stream = new()
    send(stream, 2)
    stream.connect()
    send(stream, 1)
    assert stream.take(MIB) == b""
    stream.resume(Resume(100, 0, 0, 1, 100))
    assert taken(stream) == [1, 2, 3]
    assert stream.queued_bytes == 0


def test_a_reconnect_can_resume_in_the_middle_of_a_chunk():
    stream = flowing()
    send(stream, 5)
    assert taken(stream) == [1, 2, 3, 4, 5]
    send(stream, 1)
    stream.disconnect()
    send(stream, 1)
    assert stream.connect() == Resume(7, 100, 0, 1, 7, 2 * MIB)
    assert stream.resume(Resume(100, 7, 3, 1, 100)) == (None, None)
    assert taken(stream) == [1, 2, 3, 4, 5, 6, 7]  # the peer skips the duplicates


def test_each_write_is_one_frame():
    stream = new()
    send(stream, 1)
    stream.seal()
    stream.connect()
    stream.resume(Resume(100, 0, 0, 1, 100))
    assert numbers(stream.take(MIB)) == [1]
    send(stream, 4)
    stream.seal()
    assert batches(stream.take(MIB)) == [[2, 3, 4, 5]]
    assert stream.queued_bytes == 0
    stream.connect()
    assert stream.resume(Resume(100, 7, 3, 1, 100)) == (None, None)
    assert batches(stream.take(MIB)) == [[2, 3, 4, 5]]  # the peer skips the duplicates
    stream.acknowledge(5)
    assert stream.connect().first == 6


@pytest.mark.limit("_BATCH_BYTES_MAX", "_BATCH_MESSAGES_MAX")
def test_batches_are_limited_in_bytes_and_messages():
    stream = new()
    stream.connect()
    stream.resume(Resume(100, 0, 0, 1, 100))
    for _ in range(5):
        append(stream, forward(1, bytes(100_000)))
    stream.seal()
    written = b"".join(iter(lambda: stream.take(MIB), b""))
    assert batches(written) == [[1, 2], [3], [4, 5]]
    send(stream, 5000)
    stream.seal()
    (first, second, third) = (stream.take(MIB) for _ in range(3))
    assert [len(numbers) for (numbers,) in map(batches, (first, second, third))] == [2048, 2048, 904]


def test_an_acknowledgement_stays_valid_while_older_frames_are_resent():
    stream = flowing()
    send(stream, 2, chunks=True)
    stream.connect()
    stream.resume(Resume(100, 7, 0, 1, 100))  # sent before the frames arrived
    assert numbers(stream.take(100)) == [1]
    stream.connect()
    assert stream.resume(Resume(100, 7, 2, 1, 100)) == (None, None)
    assert taken(stream) == []


def test_a_half_sent_frame_is_sent_again_as_a_whole():
    stream = flowing()
    send(stream, 2)
    stream.seal()
    stream.take(10)
    assert stream.offset
    stream.connect()
    assert not stream.offset
    stream.resume(Resume(100, 7, 0, 1, 100))
    assert taken(stream) == [1, 2]


def test_acknowledged_messages_are_discarded():
    stream = flowing()
    send(stream, 3, chunks=True)
    stream.acknowledge(2)
    stream.disconnect()
    assert stream.connect().first == 3
    assert stream.resume(Resume(100, 7, 2, 1, 100)) == (None, None)
    assert taken(stream) == [3]


def test_the_resend_buffer_makes_no_copy():
    stream = flowing()
    send(stream, 1)
    stream.seal()
    first = stream.take(MIB)
    stream.connect()
    stream.resume(Resume(100, 7, 0, 1, 100))
    assert stream.take(MIB) is first


def test_both_ends_count_the_messages_evicted_from_the_resend_buffer():
    stream = flowing(ring_bytes_max=200)
    send(stream, 5, chunks=True)  # of about a hundred bytes each
    resume = stream.connect()
    lost = resume.first - 1
    assert 2 <= lost <= 4
    assert stream.resume(Resume(100, 7, 0, 1, 100)) == (Loss(lost), None)
    assert taken(stream) == list(range(lost + 1, 6))

    other = flowing()
    other.connect()
    assert other.resume(Resume(100, 7, 0, resume.first, 100)) == (None, Loss(lost))
    with pytest.raises(FrameError):
        accept(other, lost)
    assert accept(other, lost + 1) is None


def test_the_newest_chunk_is_kept_even_if_it_is_larger_than_the_ring():
    stream = flowing(ring_bytes_max=200)
    append(stream, forward(1, bytes(1000)))
    assert taken(stream) == [1]
    stream.connect()
    assert stream.resume(Resume(100, 7, 0, 1, 100)) == (None, None)
    assert taken(stream) == [1]


def test_giving_up_reports_unacknowledged_messages_and_later_the_refused_ones():
    stream = flowing()
    send(stream, 4, chunks=True)
    stream.acknowledge(1)
    stream.disconnect()
    send(stream, 2)
    assert stream.give_up() == Loss(5)
    assert (stream.state, stream.queued_bytes) == (State.BROKEN, 0)
    append(stream, forward())
    append(stream, forward())
    assert stream.connect() == Resume(8, 100, 0, 9, 7, 2 * MIB)  # a new stream id, so the peer ends its calls too
    assert stream.resume(Resume(100, 7, 4, 1, 100)) == (Loss(2), None)
    send(stream, 1)
    assert taken(stream) == [9]


def test_refused_messages_are_reported_once_if_the_stream_is_given_up_again():
    stream = flowing()
    stream.give_up()
    append(stream, forward())
    stream.connect()
    send(stream, 1)
    assert stream.give_up() == Loss(2)
    stream.connect()
    assert stream.resume(Resume(100, 7, 0, 1, 100)) == (None, None)


def test_a_loss_is_reported_only_once():
    stream = flowing()
    stream.give_up()
    append(stream, forward())
    stream.connect()
    assert stream.resume(Resume(100, 7, 0, 1, 100)) == (Loss(1), None)
    assert stream.give_up() == Loss(0)


def test_refused_messages_are_reported_even_if_the_peer_already_knows():
    stream = flowing()
    stream.give_up()
    append(stream, forward())
    assert stream.connect() == Resume(8, 100, 0, 2, 7, 2 * MIB)
    assert stream.connect() == Resume(8, 100, 0, 2, 7, 2 * MIB)  # the peer read the first one, its answer never came
    assert stream.resume(Resume(100, 8, 1, 1, 100)) == (Loss(1), None)


def test_a_peer_that_gave_up_is_reported_even_without_lost_messages():
    stream = flowing()
    stream.connect()
    assert stream.resume(Resume(101, 7, 0, 1, 100)) == (None, Loss(0))


def test_the_count_of_lost_incoming_messages_is_exact():
    stream = flowing()
    for number in (1, 2, 3):
        assert accept(stream, number) is None
    assert stream.connect().received == 3
    assert stream.resume(Resume(101, 7, 0, 9, 100)) == (None, Loss(5))
    assert accept(stream, 9) is None


@pytest.mark.parametrize("acknowledged", [0, 2])
def test_a_peer_that_forgot_the_stream_gets_no_possible_duplicates(acknowledged):
    stream = flowing()
    send(stream, 3, chunks=True)
    if acknowledged:
        stream.acknowledge(acknowledged)
    accept(stream, 1)
    stream.connect()
    send(stream, 1)
    ours, theirs = stream.resume(Resume(200, 0, 0, 1, 200))
    assert (ours, theirs) == (Loss(3 - acknowledged), Loss(None))
    assert taken(stream) == [4]
    assert accept(stream, 1) is None


def test_a_peer_that_gave_up_before_receiving_anything_has_not_forgotten_the_stream():
    stream = flowing()
    send(stream, 3, chunks=True)
    stream.connect()
    assert stream.resume(Resume(101, 0, 0, 1, 100)) == (None, Loss(0))
    assert taken(stream) == [1, 2, 3]


def test_a_peer_that_forgot_before_it_acknowledged_anything_gets_nothing_twice():
    stream = flowing()
    send(stream, 3, chunks=True)
    stream.disconnect()
    send(stream, 1)
    stream.connect()
    assert stream.resume(Resume(200, 0, 0, 1, 200)) == (Loss(3), Loss(0))
    assert taken(stream) == [4]
    assert stream.queued_bytes == 0
    assert stream.give_up() == Loss(1)


def test_a_peer_that_never_saw_the_stream_gets_all_messages():
    stream = flowing()
    send(stream, 2, chunks=True)  # into a connection that is cut before its first byte arrives
    stream.connect()
    assert stream.resume(Resume(100, 0, 0, 1, 100)) == (None, None)
    assert taken(stream) == [1, 2]


def test_frames_that_were_never_sent_cannot_be_acknowledged():
    stream = flowing()
    send(stream, 2)
    with pytest.raises(FrameError, match="acknowledged message 1, but only 0 were sent"):
        stream.acknowledge(1)
    stream.connect()
    with pytest.raises(FrameError):
        stream.resume(Resume(100, 7, 2, 1, 100))


def test_a_connection_resumes_once_and_before_anything_else():
    stream = new()
    stream.connect()
    with pytest.raises(FrameError, match="before"):
        accept(stream, 1)
    stream.resume(Resume(100, 0, 0, 1, 100))
    with pytest.raises(FrameError, match="second"):
        stream.resume(Resume(100, 0, 0, 1, 100))


def test_a_duplicate_frame_is_refused():
    stream = flowing()
    accept(stream, 1)
    with pytest.raises(FrameError):
        accept(stream, 1)


def test_acknowledgements_are_sent_only_when_needed():
    stream = flowing()
    assert stream.ack() is None
    accept(stream, 1)
    assert not stream.ack_due
    assert stream.ack() == Ack(1)
    assert stream.ack() is None
    accept(stream, 2)
    stream.count_received(ACK_BYTES)
    assert stream.ack_due
    assert stream.ack() == Ack(2)
    assert not stream.ack_due


def test_an_unencodable_event_gets_no_number_and_blocks_no_other():
    stream = flowing()
    for message in (
        forward(),
        forward(1, bytes(3 * MIB)),
        forward(),
        forward(),
        structs.replace(forward(), options={"n": 2**70}),
        forward(),
    ):
        append(stream, message)
    assert stream.seal() == 1
    assert stream.oversize > 3 * MIB and len(stream.gathered) == 4
    stream.oversize = 0
    assert stream.seal() == 1
    assert taken(stream) == [1, 2, 3, 4]


def test_queued_bytes_counts_the_data_not_yet_written():
    stream = flowing()
    append(stream, forward(1, bytes(MIB + 1)))
    stream.seal()
    before = stream.queued_bytes
    assert len(stream.take(1000)) == 1000
    assert stream.queued_bytes == before - 1000
    stream.disconnect()
    assert stream.queued_bytes == before
    stream.give_up()
    assert stream.queued_bytes == 0


def test_a_batch_is_accepted_even_if_partly_received():
    stream, told = flowing(), []
    node = Mock(on_data=lambda _, event: told.append(event.publication), on_missing=lambda _, loss: told.append(loss))
    carrier = DataCarrier(stream=stream, incarnation=1, counters=Counters(), link=None, receiver=node, events=node)
    batch = Batch(1, 1, [forward(number) for number in range(1, 6)])
    for received in (2, 5):
        carrier.receive(Resume(100, 7, 0, 1, 100))
        for content in islice(carrier.read(iter([msgpack.encode(batch)])), 1 + received):
            carrier.receive(content)
        assert told == list(range(1, received + 1))
        stream.connect()


@pytest.mark.limit("_SEARCHED_BYTES_MAX")  # the queued calls count as sent
def test_the_first_call_that_was_never_written_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = new()
    stream.connect()
    stream.resume(Resume(100, 0, 0, 1, 100))
    calls = [Invoke(number, "realm1", 1, "p", 1, THE_ROUTER, {}, NOTHING) for number in (11, 12, 13, 14)]
    for chunk in ([calls[0]], [calls[1]], [forward()], [forward(), *calls[2:]]):
        stream.gathered.extend(chunk)
        stream.seal()
    stream.take(MIB)
    stream.take(1)  # a chunk counts as written from its first byte on
    stream.disconnect()
    assert stream.first_unsent_call() == 13
    monkeypatch.setattr(stream_module, "_SEARCHED_BYTES_MAX", 1)
    assert stream.first_unsent_call() is None
