"""Validation errors and counts are described in raftfs's own words, not in those of pydantic or msgspec."""

from pathlib import Path
from typing import Any, Literal

import msgspec
import pytest
from pydantic import BaseModel, ConfigDict, Field

from raftfs.common.wording import describe_decode_error, plural
from raftfs.errors import InvalidRequest
from raftfs.models.validation import build_model, parse_json_body


class Sample(BaseModel):
    model_config = ConfigDict(extra="forbid")

    count: int = Field(default=1, ge=1, le=9)
    seconds: float = Field(default=1, gt=0, allow_inf_nan=False)
    name: str = Field(default="a", min_length=1, max_length=3)
    mode: Literal["fast", "slow"] = "fast"
    enabled: bool = False
    file: Path = Path()
    items: list[int] = Field(default=[], max_length=1)
    labels: dict[str, str] = {}
    token: str = Field(default="a", pattern="^a$")


class Stored(msgspec.Struct):
    numbers: list[int]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"count": 0}, "count: must be at least 1, but is 0"),
        ({"count": 10**5000}, "count: must be at most 9, but is a number with more than 60 digits"),
        ({"count": "x" * 61}, f"count: must be an integer, but is '{'x' * 60}'..."),
        ({"count": None}, "count: must be an integer, but is null"),
        ({"seconds": 0}, "seconds: must be greater than 0, but is 0"),
        ({"seconds": float("inf")}, "seconds: must be a finite number, but is inf"),
        ({"name": ""}, "name: must have at least 1 character, but has 0"),
        ({"name": ["secret"]}, "name: must be a string, but is a list"),
        ({"mode": "x"}, "mode: must be 'fast' or 'slow', but is 'x'"),
        ({"enabled": "maybe"}, "enabled: must be true or false, but is 'maybe'"),
        ({"file": 1}, "file: must be a path, but is 1"),
        ({"items": [1, 2]}, "items: must have at most 1 item, but has 2"),
        ({"labels": True}, "labels: must be an object (in TOML, a table), but is true"),
        ({"token": "secret"}, "token: must be a string that matches ^a$"),
        ({"cuont": 1}, "cuont: unknown field; did you mean count?"),
    ],
)
def test_an_error_names_the_field_the_allowed_values_and_the_given_one(values: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidRequest) as caught:
        build_model(Sample, **values)
    assert caught.value.detail == message


def test_invalid_json_error_names_the_position() -> None:
    with pytest.raises(InvalidRequest, match=r"^invalid request body: not valid JSON at line 1 column 2$"):
        parse_json_body(Sample, b"{x")


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b'{"numbers": ["1"]}', "the field numbers[0] must be an integer, but is a string"),
        (b"[]", "the content must be an object, but is a list"),
        (b"{}", "the field numbers is missing"),
        (b'{"numbers"', "the content is incomplete"),
        (b"x", "the content is not valid JSON"),
    ],
)
def test_msgspec_errors_are_described_in_plain_english(data: bytes, message: str) -> None:
    with pytest.raises(msgspec.MsgspecError) as caught:
        msgspec.json.decode(data, type=Stored)
    assert describe_decode_error(caught.value) == message


def test_plural_matches_the_count() -> None:
    assert [plural(count, "file") for count in (0, 1, 2)] == ["0 files", "1 file", "2 files"]
    assert [plural(count, "entry", "entries") for count in (1, 2)] == ["1 entry", "2 entries"]
