"""A node's status reports match the models with which clients parse them."""

from __future__ import annotations

import json
from typing import Any

import pytest
from pydantic import BaseModel

from raftfs import models
from raftfs.http import json_response
from tests.support.three_services import Trio


async def test_a_node_says_all_that_the_models_have_and_nothing_else(three: Trio) -> None:
    service = three.leader
    await three.put("/a", b"a")
    leader: dict[str, Any] = {"leader": service.cluster.leader}
    reports: list[tuple[type[BaseModel], Any]] = [
        (models.ClusterStatus, await service.cluster.status()), (models.NewLeader, leader),
        *((models.ScrubReport, report) for report in await service.scrub.report_all()),
    ]  # fmt: skip
    for model, report in reports:
        body = json_response(report).body
        assert isinstance(body, bytes)
        assert model.model_validate_json(body, strict=True).model_dump() == json.loads(body)


def test_nothing_else_becomes_json() -> None:
    with pytest.raises(NotImplementedError, match="Trio cannot be encoded as JSON"):
        json_response({"a": Trio.__new__(Trio)})
