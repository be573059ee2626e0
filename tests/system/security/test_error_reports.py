"""Error reporters record local variables, so none of ours may show a secret (``raftfs.common.redaction``)."""

import json
import os
import pickle
import subprocess
import sys
from pathlib import Path

import fsspec
import pytest

from raftfs.common.net.tokens import make_token
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command
from tests.support.processes import wait_until_listening
from tests.support.repository import ROOT
from tests.support.secret_tracer import SECRET

pytestmark = pytest.mark.cluster

SITE_CUSTOMIZATION = """
import pathlib, tests.support.secret_tracer
tests.support.secret_tracer.install(pathlib.Path(__file__).with_name("report"))
"""

UNREDACTED = {
    # Encoded messages and log entries, which redaction would have to copy.
    "client.http.responses": "body",
    "common.disk.fsync": "data",
    "common.disk.read_errors": "data rest",
    "common.http.body": "data",
    "common.http.connections.aiohttp_server": "data message queue",
    "common.http.connections.connection": "data first head",
    "common.http.connections.multiplexed_connection": "body data first lines",
    "common.http.dispatcher": "first target",
    "common.http.http11": "data head headers lines request",
    "common.http.response": "body",
    "common.net.frames": "batch data parts",
    "common.outgoing.buffered_response": "body",
    "common.outgoing.multiplexing": "request",
    "common.outgoing.sessions": "response",
    "server.chunks.reader": "data",
    "server.service.proposals": "data",
    "server.state.applying.entries": "command commands entry hash_input",
    "server.state.applying.envelopes": "command commands",
    "server.state.commands.encoding": "data fields",
    "server.state.machine": "commands entry",
    # The URL of a share link, until it is routed, and in aiohttp's responses.
    "common.http.admission.controller": "target",
    "common.http.admission.policy": "path target",
    "common.http.request": "raw",
    "common.http.server": "target",
    "common.protocol.routes": "found match path",
    "server.frontend.forward": "response",
    "server.frontend.upstream": "body response value .0",  # .0 is the iterable of a generator expression
    # Conversions that do not wait.
    "client.blocking.client": "result",
    "client.blocking.loop_thread": "task",
    "client.http.credentials": "token",
    "common.disk.text_files": "error",
    "common.net.tokens": "token",
    "common.protocol.multiplexing_protocol": "lines",
    "common.redaction": "value",
    "fsspec.filesystem": "from_fsspec",
    "models.validation": "detail",
    "server.api.access.authentication": "header",
    "server.api.protocol.entry_fields": "value",
    "server.frontend.fast_path": "forwarded value",
    "server.state.access.tokens": "row",
}
"""The variables that may show a secret while their function runs, by module. Servers drop them from tracebacks."""


def is_expected(line: str) -> bool:
    module, _, variable = line.split()
    return variable in UNREDACTED.get(module.removeprefix("raftfs."), "").split()


def run_workload(cluster: LocalCluster, directory: Path) -> list[dict]:
    """Use the library, the servers and the command line. Return the exceptions of Sentry's events."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    token = cluster.token.read_text(encoding="utf-8").strip()
    environment = os.environ | {"RAFTFS_ENDPOINTS": cluster.url, "RAFTFS_TOKEN": token}
    serve = [*raftfs_command(), "webdav", "run", "--listen", address, "--workers=1", "--exit-with-stdin"]
    with subprocess.Popen(serve, stdin=subprocess.PIPE, env=environment) as gateway:
        wait_until_listening(address, gateway)
        (directory / "report").touch()
        workload = [sys.executable, "-m", "tests.support.secret_workload", cluster.dir, f"http://{address}"]
        events = subprocess.check_output(workload, cwd=directory).splitlines()
    for words in (["cat", "/missing"], ["token", "create", "ci", "reader:/", "--token", token]):
        assert subprocess.call([*raftfs_command(), *words], env=environment) not in (0, 2)
    return [error for event in events for error in json.loads(event)]


def test_local_variables_hide_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sitecustomize.py").write_text(SITE_CUSTOMIZATION, encoding="utf-8")
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path}{os.pathsep}{ROOT}")
    with LocalCluster(1, tmp_path / "cluster", auth=True, tls=False, s3=True, workers=1) as cluster:
        errors = run_workload(cluster, tmp_path)

    frames = [frame for error in errors for frame in error.get("stacktrace", {}).get("frames", ())]
    exposing = {(frame["module"], frame["function"]) for frame in frames if SECRET.search(json.dumps(frame["vars"]))}
    assert ("__main__", "construct_clients") in exposing, "Sentry records variables"
    # The frames of fsspec and the program's own hold the arguments before raftfs gets them.
    assert {place for place in exposing if place[0] not in ("__main__", "fsspec.spec")} == set()
    assert [error["value"] for error in errors if SECRET.search(error["value"])] == []

    traced = (tmp_path / "report").read_text(encoding="utf-8").splitlines()
    assert "raftfs.common.http.http11 parse_request_head data" in traced, "the servers are traced"
    assert [line for line in traced if not is_expected(line)] == []


def test_fsspec_caches_one_filesystem_per_token() -> None:
    tokens = [make_token(), make_token()]
    filesystems = [fsspec.filesystem("raftfs", endpoints="http://127.0.0.1:1", token=token) for token in tokens]
    copies = pickle.loads(pickle.dumps(filesystems))
    assert [each.client.options.token for each in filesystems + copies] == tokens + tokens
