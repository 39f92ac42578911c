"""Write configurations and public keys for the commands that check tokens."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

SECRET = "hidden" * 6


def pem(key: Any) -> str:
    return str(key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode())


def write(folder: Path, tokens: Any, ticket: Any = None, **more: Any) -> Path:
    realms = [{"name": "realm1", "roles": [{"name": name, "authorizer": "a.b"} for name in ("user", "staff")]}]
    listeners = [{"endpoint": "tcp:8080", "auth": {"ticket": ticket or {"tokens": list(tokens)}}}]
    (folder / "c.yaml").write_text(json.dumps({"realms": realms, "listeners": listeners, "tokens": tokens, **more}))
    return folder / "c.yaml"
