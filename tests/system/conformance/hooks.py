"""schemathesis hooks for the rules that the OpenAPI document cannot express."""

from typing import Any

import schemathesis
from schemathesis.core.failures import AcceptedNegativeData

TIMEOUT_S = 15.0


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """Replace valid time limits with ones that the server can meet and that the test can wait for."""
    query = case.query or {}
    if str(query.get("max_staleness")) in ("0", "0.0"):
        # Most cases have the minimum. No node meets it, so a frontend would retry each of them until its timeout.
        query["max_staleness"] = TIMEOUT_S
    headers = case.headers or {}
    try:
        if 0 < float(headers.get("Raftfs-Timeout", 0)) <= 3600:
            headers["Raftfs-Timeout"] = str(TIMEOUT_S)
    except ValueError:
        pass


def _ignores_some_parameters(case: Any, response: Any) -> bool:
    """A read of a public file ignores unknown parameters, and a HEAD of a directory ignores conditions."""
    if case.path != "/v1/files/{path}" or case.method not in ("GET", "HEAD"):
        return False
    has_unknown_parameter = not set(case.query or ()) <= {parameter.name for parameter in case.operation.query}
    return has_unknown_parameter or response.headers.get("raftfs-type") == ["directory"]


@schemathesis.hook
def filter_failure(context: Any, failure: Any, case: Any, response: Any) -> bool:
    """Return False for expected failures. Unknown headers are legal, and 503 is correct for a stale or bounded read of
    a future revision, or with a tiny ``max_staleness``. It is also a documented response of ``/readyz``, which waits
    for neither an election nor the check of chunks."""
    if "x-schemathesis-unknown-property" in (case.headers or {}):
        return False
    if isinstance(failure, AcceptedNegativeData) and _ignores_some_parameters(case, response):
        return False
    query = case.query or {}
    ahead = "revision" in query and query.get("consistency") in ("bounded", "stale")
    instant = "max_staleness" in query and query.get("consistency") in ("bounded", "stale")
    return not (response.status_code == 503 and (ahead or instant or case.path == "/readyz"))
