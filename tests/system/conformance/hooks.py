"""What schemathesis cannot know of requests and answers."""

from __future__ import annotations

from typing import Any

import schemathesis

TIMEOUT_S = 15.0

schemathesis.serializer.alias("application/offset+octet-stream", "application/octet-stream")


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """A deadline that the server accepts becomes one that it can keep, and that this test can wait for."""
    headers = case.headers or {}
    try:
        if 0 < float(headers.get("Raftfs-Timeout", 0)) <= 3600:
            headers["Raftfs-Timeout"] = str(TIMEOUT_S)
    except ValueError:
        pass


@schemathesis.hook
def filter_failure(context: Any, failure: Any, case: Any, response: Any) -> bool:
    """Whether the failure counts. A header that nobody knows is no mistake; and who is content with a node that lags,
    but wants a revision that no node has reached, or to have heard the leader within an instant, has asked for 503."""
    if "x-schemathesis-unknown-property" in (case.headers or {}):
        return False
    query = case.query or {}
    ahead = "revision" in query and query.get("consistency") in ("bounded", "stale")
    instant = "max_staleness" in query and query.get("consistency") == "bounded"
    return not (response.status_code == 503 and (ahead or instant))
