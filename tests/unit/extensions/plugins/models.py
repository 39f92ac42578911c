"""Ordinary models, with the schemas that pydantic and zod write by default, and their own verdicts on samples."""

import json
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Annotated, Any, Final, Literal
from uuid import UUID

from pydantic import UUID4, BaseModel, Field, HttpUrl, SecretStr, ValidationError, create_model


class Color(Enum):
    RED = "red"
    BLUE = "blue"


class Lamp(BaseModel, extra="forbid"):
    brightness: int = Field(0, ge=0, le=100)
    color: Color = Field(Color.RED, description="the light's color")


class User(BaseModel):
    id: UUID4
    name: str = Field(max_length=3)
    password: SecretStr | None = Field(None, deprecated=True)


class Line(BaseModel):
    price: float = Field(gt=0, multiple_of=0.01)


class Order(BaseModel):
    lines: list[Line] = Field(min_length=1)


class Invoice(BaseModel):
    total: Decimal = Field(ge=0)
    currency: str = Field("EUR", pattern="^[A-Z]{3}$")


class Meeting(BaseModel):
    at: datetime
    lasts: timedelta = timedelta(hours=1)


class Alarm(BaseModel):
    day: date
    at: time


class Track(BaseModel):
    point: tuple[float, float]
    tags: set[str] = set()


class Dim(BaseModel):
    kind: Literal["dim"]
    to: int


class Say(BaseModel):
    kind: Literal["say"]
    to: str


class Command(BaseModel):
    do: Dim | Say = Field(discriminator="kind")


class Comment(BaseModel):
    text: str
    replies: list[Comment] = []


class Scores(BaseModel):
    teams: dict[Color, int] = {}
    users: dict[UUID, Annotated[int, Field(multiple_of=5)]] = {}


class Server(BaseModel):
    address: IPv4Address | IPv6Address
    page: HttpUrl | None = None


class Job(BaseModel):
    file: Path = Field(alias="fileName")
    state: Literal["new", "done"] = "new"
    extra: dict[str, Any] = {}


_ID: Final = "9b2f6c1e-3d4a-4f5b-8c7d-0e1f2a3b4c5d"
# model -> a valid value, and changes to that value
_SAMPLES: Final[dict[type[BaseModel], list[dict[str, Any]]]] = {
    Lamp: [{}, {"brightness": "max"}, {"brightness": 101}, {"color": "blue"}, {"color": "pink"}, {"other": 1}],
    User: [{"id": _ID, "name": "Zoë"}, {"id": _ID.replace("-4", "-1")}, {"name": "Zoës"}, {"password": "x"}],
    Order: [{"lines": [{"price": 19.99}]}, {"lines": []}, {"lines": [{"price": 19.995}]}, {"lines": [{}]}],
    Invoice: [{"total": "19.99"}, {"total": 5}, {"total": -1}, {"total": None}, {"currency": "eur"}],
    Meeting: [{"at": "2024-02-29T09:30:00", "lasts": "-P1DT0.5S"}, {"at": "2024-02-29T25:00:00Z"}, {"lasts": "long"}],
    Alarm: [{"day": "2000-02-29", "at": "07:00"}, {"day": "1900-02-29"}, {"at": "07:60"}, {"at": "07:00:01.5-05:00"}],
    Track: [{"point": [48.4, 10], "tags": ["a"]}, {"point": [1]}, {"point": [1, "a"]}, {"point": [1, 2, 3]}],
    Command: [{"do": {"kind": "dim", "to": 3}}, {"do": {"kind": "say", "to": 3}}, {"do": {"kind": "say", "to": "a"}}],
    Comment: [{"text": "a", "replies": [{"text": "b"}]}, {"replies": [{"text": "b", "replies": [{"text": 1}]}]}],
    Scores: [{"teams": {"red": 1}, "users": {_ID: 5}}, {"teams": {"x": 1}}, {"users": {"x": 5}}, {"users": {_ID: 6}}],
    Server: [{"address": "192.0.2.1", "page": "http://a.example"}, {"address": "::1"}, {"address": "1"}, {"page": "a"}],
    Job: [{"fileName": "a/b", "extra": {"a": [None]}}, {"fileName": 1}, {"state": "old"}, {"extra": []}],
}


def _is_valid(model: type[BaseModel], value: Any) -> bool:
    try:
        model.model_validate_json(json.dumps(value))
    except ValidationError:
        return False
    return True


def generated() -> dict[str, dict[str, Any]]:
    """Return each model's `bare` schema, that of an `outer` model with it as kwargs, and `samples` with verdicts."""
    zod = json.loads((Path(__file__).parent / "zod/models.json").read_bytes())
    found = {f"zod.{name}": each for name, each in zod.items()}
    for model, changes in _SAMPLES.items():
        found[f"pydantic.{model.__name__}"] = {
            "bare": model.model_json_schema(),
            "outer": create_model("Payload", kwargs=model).model_json_schema(),
            "samples": [(changes[0] | change, _is_valid(model, changes[0] | change)) for change in changes],
        }
    return found
