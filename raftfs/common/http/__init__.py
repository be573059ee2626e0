"""The HTTP server that nodes, frontends and gateways share, with the API's header names.

``connections`` parses bytes into a ``Request`` and sends the response, and ``monitoring`` records it. Every error, even
one of the HTTP parser, becomes an RFC 9457 problem. The package must never send an error as plain text or a traceback,
normalise a path instead of rejecting it, or accept headers or buffers of unbounded size. It knows nothing of clusters,
Raft or files. Start reading at ``server``; docs/design/requests.md has a diagram of the paths through it.
"""

from raftfs.common.http.body import RequestBody
from raftfs.common.http.dispatcher import HttpApp
from raftfs.common.http.monitoring.metrics import HttpMetrics
from raftfs.common.http.proxies import ReverseProxies
from raftfs.common.http.request import Request
from raftfs.common.http.response import Response, json_response, problem_response
from raftfs.common.http.server import HttpServer

__all__ = [
    "HttpApp",
    "HttpMetrics",
    "HttpServer",
    "Request",
    "RequestBody",
    "Response",
    "ReverseProxies",
    "json_response",
    "problem_response",
]
