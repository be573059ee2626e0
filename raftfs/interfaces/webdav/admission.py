"""How the WebDAV gateway's requests take part in admission control (``raftfs.common.http.admission``)."""

from typing import Final

from raftfs.common.http import Response
from raftfs.common.http.admission.policy import RequestClass, class_of_upload
from raftfs.common.http.gateway_server import METRICS_TARGETS
from raftfs.common.http.proxies import Headers
from raftfs.errors import Overloaded
from raftfs.interfaces.webdav.gateway import HEALTH_CHECK_TARGETS

_UNQUEUED_TARGETS: Final = frozenset({*HEALTH_CHECK_TARGETS, *METRICS_TARGETS})
_CLASSES: Final = {"GET": RequestClass.READ, "HEAD": RequestClass.READ, "PROPFIND": RequestClass.LISTING}


class WebdavAdmissionPolicy:
    def classify(self, method: str, target: str, size: int | None) -> RequestClass | None:
        if method in ("GET", "HEAD") and target in _UNQUEUED_TARGETS:
            return None
        if method == "LOCK" and size == 0:  # a delayed refresh loses its lock
            return None
        if method in ("PUT", "DELETE"):
            return class_of_upload(size)
        return _CLASSES.get(method, RequestClass.OTHER)

    def claimed_owner(self, target: str, headers: Headers) -> str:
        return headers.get("Authorization", "")

    def overloaded_response(self, method: str, error: Overloaded) -> Response:
        body = b"" if method == "HEAD" else f"{error.detail}\n".encode()
        headers = {"Retry-After": "1"}
        return Response(body, status=error.status, headers=headers, content_type="text/plain; charset=utf-8")
