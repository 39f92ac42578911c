"""Remove secrets from text that operators see. Clients put JSON Web Tokens into user names, client ids and topics."""

from __future__ import annotations

import re
from typing import Final

# Two JSON objects in base64, and the signature. The text may be cut short, and a topic has its dots escaped.
_TOKEN: Final = re.compile(r"e(?:y[AIJ]|w[0ko])[\w=-]{10,}+(?:\.|%2E)e[wy](?:[\w=.-]|%2E)*+", re.ASCII)


def without_tokens(text: str) -> str:
    """Replace each token with `<token>`. Shorten the text first, because the time can grow with its length squared."""
    return _TOKEN.sub("<token>", text)


def shown_peer(peer: str) -> str:
    """Return a client's address for operators. That of an HTTP bridge starts with its path, which may be a secret."""
    if not peer.startswith("/"):
        return peer
    _, space, transport = peer.partition(" ")
    return f"bridge{space}{transport}"
