"""The only fields that may differ in a copy, each with its reason."""

from __future__ import annotations

from tests.system.recovery.responses import Exclusion

_EACH_RESPONSE = [Exclusion(".*", r"headers\.(date|x-amz-request-id)", "They describe the response itself.")]

AFTER_RECOVERY = [
    *_EACH_RESPONSE,
    Exclusion("API (tokens|people)", r".*\.last_used_ms", "Recording the responses uses the tokens."),
    Exclusion(
        "API .*",
        r"body\.(.*\.)?(revision|contents_revision|since|until|at)|headers\.(etag|raftfs-revision)",
        "Revisions are local to a cluster, and must never repeat in another one.",
    ),
    Exclusion("API .*", r"headers\.content-length", "Revisions have more digits. The bodies themselves are compared."),
]

AFTER_IMPORT = [
    *_EACH_RESPONSE,
    Exclusion(
        ".*",
        r"headers\.(server|vary|accept-ranges|strict-transport-security|x-amz-id-2|x-content-type-options"
        r"|x-xss-protection|x-ratelimit-.*|content-length)",
        "They describe the server and its formatting of XML. ContentLength and the bodies are compared.",
    ),
    Exclusion("S3 list_.*", r"(.*\.)?Owner\..*", "Both servers report one constant owner, which is their own name."),
    Exclusion("S3 get_public_access_block .*", "Error|status", "MinIO does not implement it."),
]
