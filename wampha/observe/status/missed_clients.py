"""Adds examples to the problem about sessions that have missed messages, for a reader who may see clients."""

from __future__ import annotations

from wampha.base.problems import MESSAGES_MISSED
from wampha.base.status import ClusterReport, NodeStatus


def _without_missed_clients(node: NodeStatus) -> NodeStatus:
    public = node.copy()
    public.pop("missed_clients", None)
    return public


def with_missed_clients(status: ClusterReport, *, with_users: bool) -> ClusterReport:
    """Return the cluster's status for `/status`. Only the problem's message names the clients, with `with_users`."""
    nodes = map(_with_examples, status["nodes"]) if with_users else status["nodes"]
    return {**status, "nodes": [_without_missed_clients(node) for node in nodes]}


def _with_examples(node: NodeStatus) -> NodeStatus:
    if not (clients := node.get("missed_clients")):
        return node
    messages = (each["message"] for each in node["problems"] if each["kind"] == MESSAGES_MISSED)
    longer = {message: f"{message}. Client ids include {', '.join(clients)}" for message in messages}
    problems = [{**each, "message": longer.get(each["message"], each["message"])} for each in node["problems"]]
    return {**node, "problems": problems, "reasons": [longer.get(each, each) for each in node["reasons"]]}
