"""Ranges and conditional requests, in the three interfaces that use HTTP."""

import random
from concurrent.futures import ThreadPoolExecutor

from urllib3 import BaseHTTPResponse

from tests.system.interfaces.adapters import HTTP_INTERFACES, Interfaces
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.model import Model, Version
from tests.system.interfaces.operations.base import DataOperation, Operation, offset_in, operation
from tests.system.interfaces.outcomes import Difference, expect_content

_RACES = 8
_RACED_BYTES_MAX = 2 * 1024**2


@operation
class ReadRange(Operation):
    interfaces = HTTP_INTERFACES
    weight = 2
    path: str
    position: int
    range_length: int | None
    """None leaves the end open. A negative number requests that many bytes from the end."""

    def is_possible(self, model: Model) -> bool:
        return bool(model.content(self.path))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        content = model.content(self.path)
        start = offset_in(content, self.position)
        stop = len(content)
        if self.range_length is None:
            header = f"bytes={start}-"
        elif self.range_length < 0:
            header = f"bytes={self.range_length}"
            start = max(stop + self.range_length, 0)
        else:
            header = f"bytes={start}-{start + self.range_length - 1}"
            stop = min(start + self.range_length, stop)
        _expect_range(interfaces[self.via].request("GET", self.path, {"Range": header}), content, start, stop)


@operation
class ResumeDownload(Operation):
    """Request the rest of a file, on the condition that it still has the ETag that it had after an earlier step."""

    interfaces = HTTP_INTERFACES
    weight = 2
    path: str
    step: int
    position: int
    flag: bool

    def is_possible(self, model: Model) -> bool:
        return bool(model.content(self.path)) and self.path in model.checkpoint(self.step).files

    def run(self, interfaces: Interfaces, model: Model) -> None:
        current = model.files[self.path]
        earlier = model.checkpoint(self.step).files[self.path]
        start = offset_in(current.content, self.position)
        condition = "If-Match" if self.flag else "If-Range"
        headers = {"Range": f"bytes={start}-", condition: earlier.etags[self.via]}
        response = interfaces[self.via].request("GET", self.path, headers)
        if earlier is current or (response.status == 206 and earlier.content == current.content):
            _expect_range(response, current.content, start, len(current.content))
        elif response.status == 206:
            raise Difference("spliced download", f"{headers} was met, although {self.path} has another content")
        elif condition == "If-Match":
            expect_status(response, 412)
        else:
            expect_content(self.path, expect_status(response, 200).data, current.content)


@operation
class ResumeDuringWrites(DataOperation):
    """Resume downloads with If-Range while the library overwrites the file."""

    interfaces = HTTP_INTERFACES
    allows_faults = False
    path: str

    def is_possible(self, model: Model) -> bool:
        return 16 <= self.size <= _RACED_BYTES_MAX

    def predict(self, model: Model) -> None:
        model.allow_drafts(self.path)
        model.write(self.path, self._content(_RACES))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        reader = interfaces[self.via]
        start = self.size // 2
        interfaces.library.write(self.path, self._content(0))
        with ThreadPoolExecutor(1) as writer:
            for race in range(_RACES):
                old = self._content(race)
                new = self._content(race + 1)
                headers = {"Range": f"bytes={start}-", "If-Range": reader.request("HEAD", self.path).headers["ETag"]}
                writing = writer.submit(interfaces.library.write, self.path, new)
                while not writing.done():
                    response = expect_status(reader.request("GET", self.path, headers), 200, 206)
                    if response.status == 200:
                        expect_content(self.path, response.data, new)
                    elif response.data != old[start:]:
                        raise Difference("spliced download", f"{headers} got a part of another version")
                writing.result()

    def _content(self, race: int) -> bytes:
        return random.Random(f"{self.seed} {race}").randbytes(self.size)


@operation
class WriteIfMatch(DataOperation):
    """Overwrite a file on the condition that it still has the ETag that it had after an earlier step."""

    interfaces = HTTP_INTERFACES
    path: str
    step: int

    def is_possible(self, model: Model) -> bool:
        current = model.files.get(self.path)
        earlier = self._earlier(model)
        if current is None or earlier is None:
            return False
        return earlier is current or earlier.content != current.content  # equal contents may or may not share an ETag

    def predict(self, model: Model) -> None:
        if self._earlier(model) is model.files[self.path]:
            model.write(self.path, self.data)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        earlier = self._earlier(model)
        response = interfaces[self.via].request("PUT", self.path, {"If-Match": earlier.etags[self.via]}, self.data)
        if earlier is model.files[self.path]:
            expect_status(response, 200, 204)
        else:
            expect_status(response, 412)

    def _earlier(self, model: Model) -> Version | None:
        return model.checkpoint(self.step).files.get(self.path)


def _expect_range(response: BaseHTTPResponse, content: bytes, start: int, stop: int) -> None:
    expected = f"bytes {start}-{stop - 1}/{len(content)}"
    found = response.headers.get("Content-Range")
    if response.status != 206 or found != expected:
        raise Difference("wrong range", f"status {response.status} with Content-Range {found}, expected {expected}")
    expect_content(expected, response.data, content[start:stop])
