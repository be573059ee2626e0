"""The processes under test: a cluster with access control and an S3 gateway, and a spare one for copies of it."""

import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

import urllib3

from raftfs import LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.support.clusters import SMALL_RESERVE_BYTES, wait_until
from tests.support.s3_requests import Key, Request, element
from tests.system.exposure.command_runner import CommandRunner, command_runner
from tests.system.exposure.differences import Difference, Kind

CONFIDENTIAL = "confidential"
"""A word in every tag and CORS rule."""
_TIMEOUT_S = 120
_USAGE_ERROR = 2
_DENIED_OR_MISSING = (401, 403, 404, 409, 410)
"""Without 400, because a malformed request would show nothing about access."""


def mentions(text: str, path: str) -> bool:
    """Return True if the text has exactly this path, and not only a longer one."""
    return re.search(rf"(?<![\w/]){path}(?![\w/])", text) is not None


class Outcome(NamedTuple):
    """The result of a command or an S3 request. ``error`` is standard error, or S3's error code."""

    succeeded: bool
    output: str
    error: str

    @property
    def text(self) -> str:
        return f"{self.output} {self.error}"

    def names(self, path: str) -> bool:
        return mentions(self.text, path)

    def expect(self, success: bool = True) -> bool:
        """Raise Difference unless the outcome is the predicted one. Return True if the request succeeded."""
        if self.succeeded != success:
            raise Difference(Kind.ACCEPTED if self.succeeded else Kind.REJECTED, self.text)
        return self.succeeded


class Site:
    """A running cluster, with an administrator's clients and an anonymous one."""

    def __init__(self, stack: ExitStack, run: CommandRunner) -> None:
        self._run = run
        self.cluster = stack.enter_context(LocalCluster(1, s3=True, auth=True, reserve_bytes=SMALL_RESERVE_BYTES))
        self.fs = stack.enter_context(self.cluster.client(deadline_s=_TIMEOUT_S))
        self.anonymous = stack.enter_context(urllib3.PoolManager(retries=False, timeout=_TIMEOUT_S))
        self.url = self.cluster.url
        self.root_token = self.cluster.token.read_text().strip()
        self.s3_url = self.cluster.url_of("s3")
        variables = self.cluster.s3_environment
        self.key = Key(self.s3_url, variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"])
        self._wait_for_format()

    def _wait_for_format(self) -> None:
        with self.cluster.client() as fs:
            wait_until("the newest data format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)

    def reset(self) -> None:
        self.anonymous.clear()
        self.cluster.reset()
        self._wait_for_format()

    def command(self, *words: str | Path, **variables: str) -> Outcome:
        code, output, error = self._run([str(word) for word in words], self.cluster.environment | variables)
        assert code != _USAGE_ERROR, error  # even a step that may fail must be a valid command
        return Outcome(code == 0, output, error)

    def get(self, target: str, token: str | None = None) -> bytes | None:
        """Return the body of a response of the HTTP API, or None if the request is denied or finds nothing."""
        response = self._request("GET", target, token)
        return response.data if response.status == 200 else None

    def read_at(self, path: str, revision: int, token: str | None = None) -> bytes | None:
        """Like ``get``, for a file at a revision of the store."""
        target = f"/v1/files{path}?revision={revision}"
        response = self._request("GET", target, token)
        if response.status == 409:  # only then, because earlier releases reject the parameter
            return self.get(f"{target}&unambiguous=false", token)
        return response.data if response.status == 200 else None

    def post(self, target: str, token: str, body: dict[str, Any]) -> bool:
        """Return True if a request to the HTTP API succeeds."""
        return self._request("POST", target, token, body).status < 300

    def _request(self, method: str, target: str, token: str | None, body: Any = None) -> urllib3.BaseHTTPResponse:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        response = self.anonymous.request(method, self.url + target, headers=headers, json=body)
        if response.status >= 300 and response.status not in _DENIED_OR_MISSING:
            raise Difference(Kind.SERVER_ERROR, f"{method} {target}: {response.data!r}")
        return response

    def s3(self, method: str, target: str, body: str = "", headers: dict[str, str] | None = None) -> Outcome:
        response = self.key.send(Request(method, target, body, headers or {}))
        text = response.data.decode()
        if response.status >= 500 and response.status != 501:
            raise Difference(Kind.SERVER_ERROR, f"{method} {target}: {text}")
        if response.status >= 300:
            return Outcome(False, text, element(response, "Code"))
        return Outcome(True, text, "")


class Deployment:
    def __init__(self, stack: ExitStack, scratch: Path) -> None:
        self._stack = stack
        self._run = stack.enter_context(command_runner(str(scratch)))
        self._spare: Site | None = None
        self.scratch = scratch
        self.main = Site(stack, self._run)

    def empty_spare(self) -> Site:
        """Return the second cluster, without anything that an earlier step has copied to it."""
        if self._spare is None:
            self._spare = Site(self._stack, self._run)
        else:
            self._spare.reset()
        return self._spare

    @cached_property
    def backup_recipient(self) -> str:
        """The public key of ``backup_identity``, with which a backup includes share links."""
        created = self.main.command("backup", "keygen", self.backup_identity)
        created.expect()
        return created.output.strip()

    @property
    def backup_identity(self) -> Path:
        return self.scratch / "backup.key"


@contextmanager
def deploy() -> Iterator[Deployment]:
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="exposure-"))
        yield Deployment(stack, Path(scratch))
