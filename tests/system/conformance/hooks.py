"""schemathesis hooks for the rules that the OpenAPI document cannot express."""

from __future__ import annotations

from typing import Any

import schemathesis

TIMEOUT_S = 15.0

schemathesis.serializer.alias("application/offset+octet-stream", "application/octet-stream")


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """Replace any valid request timeout with one that the server can meet and that the test can wait for."""
    headers = case.headers or {}
    try:
        if 0 < float(headers.get("Raftfs-Timeout", 0)) <= 3600:
            headers["Raftfs-Timeout"] = str(TIMEOUT_S)
    except ValueError:
        pass


@schemathesis.hook
def filter_failure(context: Any, failure: Any, case: Any, response: Any) -> bool:
    """Return False for expected failures. Unknown headers are legal, and 503 is correct for a stale or bounded read of
    a future revision, or with a tiny ``max_staleness``. It is also a documented response of ``/readyz``, which waits
    for neither an election nor the check of chunks."""
    if "x-schemathesis-unknown-property" in (case.headers or {}):
        return False
    query = case.query or {}
    ahead = "revision" in query and query.get("consistency") in ("bounded", "stale")
    instant = "max_staleness" in query and query.get("consistency") == "bounded"
    return not (response.status_code == 503 and (ahead or instant or case.path == "/readyz"))
