"""A node's status reports match the models with which clients parse them."""

import json
from typing import Any

import pytest
from pydantic import BaseModel

from raftfs import models
from raftfs.common.http import json_response
from tests.support.three_services import FakeCluster


async def test_reports_contain_exactly_the_fields_of_their_models(three: FakeCluster) -> None:
    service = three.leader
    await three.put("/a", b"a")
    leader: dict[str, Any] = {"leader": service.cluster.leader}
    reports: list[tuple[type[BaseModel], Any]] = [
        (models.ClusterStatus, await service.cluster.status()),
        (models.NewLeader, leader),
        *((models.ScrubReport, report) for report in await service.scrub.collect_member_reports()),
    ]
    for model, report in reports:
        body = json_response(report).body
        assert isinstance(body, bytes)
        assert model.model_validate_json(body, strict=True).model_dump() == json.loads(body)


def test_other_objects_cannot_be_encoded_as_json() -> None:
    with pytest.raises(NotImplementedError, match="FakeCluster cannot be encoded as JSON"):
        json_response({"a": FakeCluster.__new__(FakeCluster)})
