"""The inbox's backend. It delivers the users' messages, and takes announcements over HTTP."""

import hashlib
import os
import secrets
import time
from typing import Annotated

from fastapi import FastAPI, Header, HTTPException
from pydantic import BaseModel, Field, ValidationError

from wampha_client import Call, WampError, uri_component
from wampha_client.asyncio import Client

URLS, TICKET = os.environ["WAMPHA_URLS"].split(","), os.environ["BACKEND_TICKET"]
API_KEY = os.environ["API_KEY"]

client = Client(URLS, realm="inbox", shuffle=True, authid="backend", ticket=TICKET)
app = FastAPI(lifespan=client.lifespan)


class Draft(BaseModel, str_strip_whitespace=True):
    id: str = Field(min_length=1, max_length=64)  # chosen by the page
    to: str = Field(min_length=1, max_length=254)
    text: str = Field(min_length=1, max_length=1000)


class Announcement(BaseModel):
    text: str = Field(max_length=1000)


async def send(call: Call) -> None:
    """Put a message into the inboxes of its recipient and its sender. Running this twice does no harm."""
    assert call.caller, "the caller's permission needs `disclose`"
    try:
        draft = Draft.model_validate(call.kwargs)
    except ValidationError:
        raise WampError("inbox.error.invalid", "A message needs a recipient, and 1 to 1000 characters.") from None
    message = {**draft.model_dump(), "sender": call.caller, "time": time.time()}
    # All users share this publisher. With the sender in the key, they cannot suppress each other's messages.
    key = hashlib.sha256(f"{uri_component(call.caller)}.{draft.id}".encode()).hexdigest()
    for name in (draft.to, call.caller):
        await client.publish(f"user.{uri_component(name)}.inbox", message, key=key)


client.register("inbox.send", send, invoke="last")


@app.put("/announcement", status_code=204)
async def announce(announcement: Announcement, x_api_key: Annotated[str, Header()]) -> None:
    """Show a text to all users. An empty text removes it."""
    if not secrets.compare_digest(x_api_key.encode(), API_KEY.encode()):
        raise HTTPException(403, "The API key is wrong.")
    try:
        await client.publish("everyone", announcement.text, timeout_s=10)
    except WampError as error:
        raise HTTPException(503, "The router did not confirm the announcement. Try again.") from error


@app.get("/health")
async def health() -> dict[str, str | None]:
    return {"state": client.state, "node": client.session.node if client.session else None}
