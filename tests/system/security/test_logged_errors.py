"""Sentry finds no secret in an exception that a server logs (``raftfs.common.tracebacks``)."""

import asyncio
import logging
import os
import time
import traceback
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from raftfs.common import paths
from raftfs.common.tracebacks import drop_variables, drop_variables_from_logs
from raftfs.errors import RaftfsError
from raftfs.testing import LocalCluster
from tests.support.repository import ROOT
from tests.support.secret_tracer import SECRET
from tests.support.secret_workload import LINK, PASSWORD, send

SITE_CUSTOMIZATION = """
import pathlib, tests.support.server_errors
tests.support.server_errors.install(pathlib.Path(__file__).parent, {functions})
"""

FAULTS = [
    ("parse_request_head", "read"),
    ("parse_request_head", "s3"),
    ("NodeFastPath.take", "read"),
    ("encode_response_head", "read"),
    ("encode_response_head", "s3"),
    ("MultiplexedHandler._start_request", "read"),
    ("Proposer._prepare_envelope", "chunked"),
    ("ChunkedDecoder.feed", "chunked"),
    ("Proposer._prepare_envelope", "aiohttp"),
    ("AiohttpHandler.data_received", "aiohttp"),
    ("find_route", "link"),
    ("end_to_end_headers", "link"),
    ("Proposer._prepare_envelope", "key"),
    ("EntryApplier.apply", "key"),  # last, because it stops the node
]


@pytest.mark.cluster
def test_internal_errors_hide_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    customization = SITE_CUSTOMIZATION.format(functions={function for function, _ in FAULTS})
    (tmp_path / "sitecustomize.py").write_text(customization, encoding="utf-8")
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path}{os.pathsep}{ROOT}")
    monkeypatch.delenv("RAFTFS_LANE", raising=False)  # some faults are in the fast path
    events = tmp_path / "events"
    events.touch()
    cluster = LocalCluster(1, tmp_path / "cluster", auth=True, tls=False, s3=True, workers=1)
    with cluster, cluster.client(deadline_s=1) as fs:
        bearer = {"Authorization": f"Bearer {fs.options.read_token()}"}
        requests = {
            "read": partial(send, cluster.url, "GET", "/v1/files/a", bearer),
            "s3": partial(send, cluster.url_of("s3"), "GET", "/bucket/a", {"X-Amz-Security-Token": PASSWORD}),
            "chunked": partial(send, cluster.url, "PUT", "/v1/files/a", bearer, [b"a"]),
            "aiohttp": partial(send, cluster.url, "PUT", "/v1/files/a", bearer | {"Connection": "close"}, [b"a"]),
            "link": partial(send, cluster.url, "GET", f"/s/{LINK}", {}),
            "key": partial(fs.admin.tokens.create, "key", ["reader:/"], s3=True, token=PASSWORD),
        }
        for function, request in FAULTS:
            start = events.stat().st_size
            end_s = time.monotonic() + 60
            (tmp_path / function).touch()
            while f"a bug in {function}".encode() not in events.read_bytes()[start:]:
                assert time.monotonic() < end_s, f"the error in {function} was not reported"
                with suppress(OSError, RaftfsError):
                    requests[request]()
                time.sleep(0.05)
    assert SECRET.findall(events.read_text(encoding="utf-8")) == []


async def test_traceback_keeps_its_lines_and_the_callers_frames() -> None:
    caught = asyncio.Future()

    async def catch() -> str:
        try:
            paths.normalize(5)
        except TypeError as error:
            caught.set_result(error)
        await asyncio.sleep(0.01)
        return "resumed"

    task = asyncio.create_task(catch())
    error = await caught
    lines = traceback.extract_tb(error.__traceback__)
    drop_variables(ExceptionGroup("several", [error]))
    assert traceback.extract_tb(error.__traceback__) == lines
    assert [bool(frame.f_locals) for frame, _ in traceback.walk_tb(error.__traceback__)] == [True, False]
    assert error.__context__.__traceback__.tb_frame.f_locals == {}
    assert await task == "resumed"


def test_errors_of_the_application_are_unchanged(caplog: pytest.LogCaptureFixture) -> None:
    drop_variables_from_logs()
    with pytest.raises(ValueError, match="initial value") as caught:
        asyncio.Semaphore(-1)
    logging.getLogger("asyncio").error("failed", exc_info=caught.value)
    assert caplog.records[-1].exc_info[2] is caught.tb
