"""How the S3 gateway's requests take part in admission control (``raftfs.common.http.admission``)."""

import re
from collections.abc import Sequence
from typing import Final

from raftfs.common.http import Response
from raftfs.common.http.admission.policy import RequestClass, class_of_upload
from raftfs.common.http.gateway_server import METRICS_TARGETS
from raftfs.common.http.proxies import Headers
from raftfs.errors import Overloaded
from raftfs.interfaces.s3.gateway import HEALTH_PATHS
from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.request import new_request_id
from raftfs.limits import PLAIN_BODY_BYTES_MAX

_KEY_IN_HEADER: Final = re.compile(r"(?:Credential=|^AWS )([^/:]+)")
_KEY_IN_QUERY: Final = re.compile(r"[?&](?:X-Amz-Credential|AWSAccessKeyId)=(.+?)(?:%2F|[/&]|$)", re.IGNORECASE)


class S3AdmissionPolicy:
    """``domains``: if there are any, a host name may name the bucket."""

    def __init__(self, domains: Sequence[str]) -> None:
        self._has_domains = bool(domains)

    def classify(self, method: str, target: str, size: int | None) -> RequestClass | None:
        if method in ("GET", "HEAD"):
            if target in METRICS_TARGETS or target.partition("?")[0] in HEALTH_PATHS:
                return None
            return RequestClass.LISTING if method == "GET" and self._names_no_object(target) else RequestClass.READ
        if method in ("PUT", "DELETE") or size is None or size > PLAIN_BODY_BYTES_MAX:
            return class_of_upload(size)
        return RequestClass.OTHER

    def _names_no_object(self, target: str) -> bool:
        path, has_query, query = target.partition("?")
        if self._has_domains and path != "/":  # one component may be a bucket or a key
            return bool(has_query) and ("list-type=" in query or "prefix=" in query)
        return "/" not in path[1:-1]

    def claimed_owner(self, target: str, headers: Headers) -> str:
        found = _KEY_IN_HEADER.search(headers.get("Authorization", "")) or _KEY_IN_QUERY.search(target)
        return "" if found is None else found[1]

    def overloaded_response(self, method: str, error: Overloaded) -> Response:
        id = new_request_id()
        content = {"Code": "SlowDown", "Message": error.detail, "RequestId": id}
        body = b"" if method == "HEAD" else xml.render_document("Error", content, namespace=None)
        headers = {"Retry-After": "1", "x-amz-request-id": id}
        return Response(body, status=error.status, headers=headers, content_type="application/xml")
