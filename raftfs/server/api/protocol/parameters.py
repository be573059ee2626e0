"""Declarations of the parameters and headers that several routes share."""

from typing import Any, Final

from raftfs import limits
from raftfs.common.http import header_names
from raftfs.common.http.request import FLAG_SCHEMA as FLAG_SCHEMA
from raftfs.common.http.request import Schema
from raftfs.common.net.tokens import TOKEN_NAME
from raftfs.common.protocol.headers import ENTRY_HEADERS, FILE_ID, IN_PLACE, NAMES_CHANGED_MS, VERSION_ID
from raftfs.common.protocol.headers import PUBLIC as PUBLIC_HEADER
from raftfs.common.protocol.upload_names import UPLOAD_NAME
from raftfs.limits import REVISIONS_MAX
from raftfs.server.api.protocol.operations import Parameter


def int_schema(low: int = 0, high: int = REVISIONS_MAX, default: int | None = None) -> Schema:
    return {"type": "integer", "minimum": low, "maximum": high} | ({} if default is None else {"default": default})


def enum_schema(*values: str) -> Schema:
    """Return the JSON schema of a string enum whose default is the first value."""
    return {"type": "string", "enum": list(values), "default": values[0]}


# Query parameters.
CONSISTENCY: Final = Parameter(
    "consistency",
    "The consistency level of the read. `linearizable` sees every completed write, `bounded` can be up to "
    "`max_staleness` seconds out of date, and `stale` returns the node's local state.",
    enum_schema("linearizable", "bounded", "stale"),
)
MAX_STALENESS: Final = Parameter(
    "max_staleness",
    "The maximum staleness in seconds; for `bounded`, 10 by default. It makes a `stale` read `bounded`.",
    {"type": "number", "minimum": 0, "maximum": limits.REQUEST_DEADLINE_S_MAX},
)
AT_REVISION: Final = Parameter("revision", "Read the file tree as it was at this revision.", int_schema())
FRESHNESS_QUERY: Final = (CONSISTENCY, MAX_STALENESS)
READ_QUERY: Final = (*FRESHNESS_QUERY, AT_REVISION)

PUBLIC: Final = Parameter(
    "public", "Succeed only if the path is publicly readable, even if the request has an access token.", FLAG_SCHEMA
)

ACK: Final = Parameter(
    "ack",
    "Respond once the write is durable on a majority of the members (`quorum`) or on every member (`all`).",
    enum_schema("quorum", "all"),
)
FORWARD: Final = Parameter(
    "forward",
    "With `never`, redirect (307) to the node that must handle the request instead of forwarding it.",
    enum_schema("always", "never"),
)
WRITE_QUERY: Final = (ACK, FORWARD)

PARENTS: Final = Parameter("parents", "Create missing parent directories.", FLAG_SCHEMA)
AS_KEY: Final = Parameter(
    "as_key",
    "Treat the path as an S3 key: create missing parent directories, but never the bucket.",
    FLAG_SCHEMA,
)
RECURSIVE: Final = Parameter("recursive", "Include everything below the path.", FLAG_SCHEMA)
SKIP_PRUNED: Final = Parameter(
    "skip_pruned",
    "If some entries of an old revision were pruned from the history, report them and return the others, instead of "
    "failing with `pruned`.",
    FLAG_SCHEMA,
)
FORCE: Final = Parameter(
    "force",
    "Do not wait until the other members have the member's chunks. Chunks that have no other replica are lost.",
    FLAG_SCHEMA,
)
CURSOR: Final = Parameter("cursor", "The `next` value from the previous page.")
LIMIT: Final = Parameter(
    "limit",
    "The maximum number of entries per page.",
    int_schema(1, limits.PAGE_ENTRIES_MAX, limits.PAGE_ENTRIES_DEFAULT),
)

UPLOAD_NAME_SCHEMA: Final = {"type": "string", "pattern": f"^{UPLOAD_NAME.pattern}$"}

PATH_COMPONENT: Final = r"(?:\.?[^/.\x00]|\.\.[^/\x00])[^/\x00]*"  # not . or ..; many languages have no lookahead
PATH_SCHEMA: Final[dict[str, Any]] = {
    "type": "string",
    "pattern": f"^/?(?:{PATH_COMPONENT}(?:/{PATH_COMPONENT})*/?)?$",
    "maxLength": limits.PATH_BYTES_MAX,
}

_PATH_PARAMETERS: Final = {
    parameter.name: parameter
    for parameter in (
        Parameter(
            "path",
            "A path in the file tree, such as `a/b`, or `/a/b` as in an `Entry`. It is percent-encoded; of its "
            "slashes, only a leading one has to be.",
            PATH_SCHEMA | {"minLength": 1},
        ),
        Parameter("name", "The name of the resource.", {"type": "string", "minLength": 1}),
        Parameter(
            "secret",
            "The secret of the share link. For a shared directory, it can be followed by a path within that directory.",
            {"type": "string", "minLength": 1},
        ),
        Parameter("id", "The member's ID.", {"type": "string", "minLength": 1}),
        Parameter("upload", "The name of the upload, as returned in the `Location` header.", UPLOAD_NAME_SCHEMA),
    )
}
PERSON_SCHEMA: Final = {"type": "string", "pattern": "^[^:]+:.+$"}
_NAME_SCHEMA_BY_ROUTE: Final[dict[str, Schema]] = {
    "lease": PATH_SCHEMA | {"minLength": 1},
    "waiters": PATH_SCHEMA | {"minLength": 1},
    "person": PERSON_SCHEMA,
    "user": {"type": "string", "pattern": f"^{TOKEN_NAME.pattern}$"},
    "bucket": {"type": "string", "pattern": "^[A-Za-z0-9._-]{1,255}$"},
    "snapshot": {"type": "string", "pattern": "^[^/]+$"},
}


def path_parameter(route: str, name: str) -> Parameter:
    parameter = _PATH_PARAMETERS[name]
    return Parameter(name, parameter.text, _NAME_SCHEMA_BY_ROUTE.get(route, parameter.schema))


# Request headers.
_ETAG: Final = r'\s*(?:(?:W/)?"[^\x00-\x20"\x7f]*"\s*)?'
_ETAGS_SCHEMA: Final = {"type": "string", "pattern": rf"^(?:\*|{_ETAG}(?:,{_ETAG})*)$"}
TIMEOUT: Final = Parameter(
    header_names.TIMEOUT,
    "The request timeout in seconds.",
    {"type": "number", "exclusiveMinimum": 0, "maximum": limits.REQUEST_DEADLINE_S_MAX},
)
IDEMPOTENCY_KEY: Final = Parameter(
    header_names.IDEMPOTENCY_KEY,
    "A unique key for this write. A write that is retried with the same key is applied only once.",
    {"type": "string", "pattern": f"^[!-~]([ -~]{{0,{limits.IDEMPOTENCY_KEY_BYTES_MAX - 2}}}[!-~])?$"},
)
IF_MATCH: Final = Parameter(
    "If-Match", "Proceed only if the current version has this ETag, including its quotes.", _ETAGS_SCHEMA
)
IF_MATCH_ON_UPLOAD: Final = Parameter(
    IF_MATCH.name, "Replace only the version with this ETag.", {"type": "string", "pattern": '^"r[0-9]+"$'}
)
IF_ABSENT: Final = Parameter(
    "If-None-Match", "Proceed only if the path does not exist.", {"type": "string", "enum": ["*"]}
)
READ_CONDITIONS: Final = (
    Parameter(
        "If-Match", "Proceed only if the entry has one of these ETags; `*` matches any existing entry.", _ETAGS_SCHEMA
    ),
    Parameter("If-None-Match", "Proceed only if the entry has none of these ETags.", _ETAGS_SCHEMA),
    Parameter("If-Modified-Since", "Proceed only if the entry's `Last-Modified` is another date."),
    Parameter("If-Unmodified-Since", "Proceed only if the entry was not modified after this date."),
)
DIGEST: Final = Parameter(
    header_names.REPR_DIGEST,
    "The SHA-256 digest of the body, as `sha-256=:BASE64:`. A body that does not match is rejected.",
    {"type": "string", "pattern": "^sha-256=:[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=:$"},
)

# Response headers.
ETAG: Final = Parameter(
    "ETag",
    'The version of the entry, for example `"r12"`.',
    {"type": "string", "pattern": '^"r[0-9]+"$'},
    required=True,
)
REVISION: Final = Parameter(
    header_names.REVISION, "The revision that was read, or that the write created.", int_schema(), required=True
)
REPLAYED: Final = Parameter(
    header_names.REPLAYED, "`true` if an earlier request with the same idempotency key already applied the write."
)
STALE: Final = Parameter(header_names.STALE, "`true` if the response may be out of date.")
AGE_MS: Final = Parameter(
    header_names.AGE_MS,
    "For a response that may be stale, the number of milliseconds since the node was last known to be up to date.",
    int_schema(),
)
ENTRY_TYPE: Final = Parameter(
    header_names.ENTRY_TYPE,
    "Whether the entry is a file or a directory.",
    {"type": "string", "enum": ["file", "directory"]},
    required=True,
)
READ_HEADERS: Final = (REVISION, STALE, AGE_MS)
_ENTRY_FIELD_HEADERS: Final = tuple(
    Parameter(name, f"The `{field}` field of the `Entry`.", int_schema(), required=True)
    for field, name in ENTRY_HEADERS.items()
)
_IS_PUBLIC: Final = Parameter(
    PUBLIC_HEADER, "Present if the `public` field of the `Entry` is true.", {"type": "string", "enum": ["true"]}
)
_FILE_ID: Final = Parameter(FILE_ID, "The `file_id` field of the `Entry`, unless it is the default.", int_schema())
_NAMES_CHANGED_MS: Final = Parameter(
    NAMES_CHANGED_MS, "The `names_changed_ms` field of the `Entry`, unless it is 0.", int_schema()
)
IN_PLACE_WRITE: Final = Parameter(
    IN_PLACE,
    "If `true`, the file is modified instead of replaced: it keeps its `file_id`, and programs that have it open on a "
    "mount see the new content.",
    {"type": "string", "enum": ["true", "false"]},
)
VERSION_ID_HEADER: Final = Parameter(VERSION_ID, "The ID of the version or delete marker, if it has one.")
STAT_HEADERS: Final = (
    ETAG,
    ENTRY_TYPE,
    VERSION_ID_HEADER,
    _IS_PUBLIC,
    *_ENTRY_FIELD_HEADERS,
    _FILE_ID,
    _NAMES_CHANGED_MS,
    *READ_HEADERS,
)
WRITE_HEADERS: Final = (ETAG, VERSION_ID_HEADER, REVISION, REPLAYED)
