from __future__ import annotations

from wampha.names.workers import has_workers, node_of, nodes_in, number_of, worker_name


def test_worker_names_map_back_to_their_node_and_number() -> None:
    names = [worker_name("node-0", number) for number in range(1, 33)]
    assert names[:2] == ["node-0", "worker-2.node-0"]
    assert len(set(names)) == 32
    assert [number_of(name) for name in names] == list(range(1, 33))
    assert nodes_in([*names, "other"]) == ["node-0", "other"]


def test_names_that_only_resemble_worker_names_are_nodes() -> None:
    for name in ("worker-1.a", "worker-a", "worker-02.a", "worker-2.", "my-worker-2.a", "worker-2"):
        assert (node_of(name), number_of(name)) == (name, 1)
    assert not has_workers(["a", "worker-1.a"]) and has_workers(["a", "worker-2.a"])
