"""The HTTP response for an ``S3Error``."""

from raftfs.common import http
from raftfs.common.http import Response
from raftfs.common.http.header_names import quote_detail
from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.errors import S3Error


def error_response(request: http.Request, error: S3Error, id: str) -> Response:
    if error.status == 304:
        return Response(status=304)
    context = {"Resource": request.target.partition("?")[0], "RequestId": id}
    content = {"Code": error.code, "Message": error.message, **error.fields, **context}
    body = b"" if request.is_head else xml.render_document("Error", content, namespace=None)
    headers = error.headers | ({"Retry-After": "1"} if error.status == 503 else {})
    if request.is_head and error.status >= 500:
        headers["x-amz-error-message"] = quote_detail(error.message)
    return Response(body, status=error.status, headers=headers, content_type="application/xml")
