"""The routes, headers, errors and JSON objects of the HTTP API, from the declarations behind ``/openapi.json``."""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any

from docs.references.markdown import bullets, code_list, escape, join, link, render_docstring
from raftfs.errors import BY_CODE, RaftfsError
from raftfs.server.api.openapi import document
from raftfs.server.api.protocol import parameters
from raftfs.server.api.protocol.authors import WANTS_AUTHORS_HEADER
from raftfs.server.api.protocol.object_lock import OBJECT_LOCK_QUERY
from raftfs.server.api.protocol.operations import ApiOperation, BodyFormat, Parameter, all_operations

CLIENT_ONLY_CODES = frozenset({"bad_answer", "not_trusted", "config_error", "cluster_error"})
OBJECTS_PAGE = "http-objects.md"
_REPEATS_FIELD = re.compile(r"The `\w+` field of the ")

OBJECTS = {
    "Files and errors": ("Entry", "EntryList", "Author", "ObjectLock", "Problem"),
    "Changing files": (
        "MetadataPatch",
        "CopyRequest",
        "MoveRequest",
        "ComposeRequest",
        "FilePart",
        "UndeleteRequest",
        "ObjectLockRequest",
    ),
    "Transactions": (
        "TransactionRequest",
        "Precondition",
        "WriteOperation",
        "AppendOperation",
        "ComposeOperation",
        "MkdirOperation",
        "RemoveOperation",
        "RenameOperation",
        "CopyOperation",
        "MetadataOperation",
        "TransactionResult",
        "OperationResult",
    ),
    "Events": ("WatchEvent", "Change"),
    "Leases, tokens and settings": ("LeaseRequest", "LeaseEntry", "TokenRequest", "Grant", "Settings"),
}
"""The JSON objects that people write or read by hand. The others are only in the OpenAPI document."""
DESCRIBED_OBJECTS = frozenset(name for names in OBJECTS.values() for name in names)

ROUTES_WITH_EXAMPLES = ("files", "dirs", "rename", "copy", "compose", "transactions", "history", "undelete", "watch")
"""Each of their operations is a generated part of its own, which the page follows with an example."""

APPLICATION_SECTIONS = {
    "Uploads": ("uploads", "upload"),
    "Archives and thumbnails": ("archive", "thumbnails"),
    "Versions and retention": ("bookmark", "copy-version", "forget", "version-tags", "retention", "legal-hold"),
    "S3 keys": ("delete-keys", "directory-keys"),
    "Sharing": ("public", "public-access", "public-entries", "shares", "share", "link"),
    "Leases and locks": ("leases", "lease", "waiters", "locks"),
    "Sign-in and personal keys": ("whoami", "providers", "provider", "session", "keys", "key", "temporary-keys"),
}
ADMIN_SECTIONS = {
    "Buckets and directory settings": (
        "buckets",
        "bucket",
        "policy",
        "quotas",
        "history-policies",
        "history-policy",
        "lifecycle",
        "object-lock",
    ),
    "Snapshots and undo": ("snapshots", "snapshot", "changes", "undo"),
    "Tokens and users": (
        "tokens",
        "token",
        "users",
        "user",
        "access-policies",
        "access-policy",
        "service-accounts",
        "service-account",
    ),
    "Single sign-on": ("bindings", "binding", "people", "person", "rejected-sign-ins"),
    "Cluster": ("cluster",),
    "Replication and backup status": ("follow", "backups"),
    "Health and metadata": ("livez", "readyz", "metrics", "openapi", "page"),
}
INTERNAL_ROUTES = (
    "backups/secrets",
    "configuration",
    "counters",
    "delegations",
    "export",
    "follow/changes",
    "follow/lag",
    "follow/withhold",
    "forget/trash",
    "local-reads",
    "markdown",
    "token/s3",
)
"""Only the programs of raftfs use them, so they are only in the OpenAPI document."""

_SECTION_BY_ROUTE = dict.fromkeys((*ROUTES_WITH_EXAMPLES, *INTERNAL_ROUTES), "") | {
    route: title for title, routes in (APPLICATION_SECTIONS | ADMIN_SECTIONS).items() for route in routes
}

_COMMON_QUERY = (
    *parameters.READ_QUERY,
    *parameters.WRITE_QUERY,
    parameters.PARENTS,
    parameters.RECURSIVE,
    parameters.LIMIT,
    parameters.CURSOR,
    parameters.PUBLIC,
    parameters.SKIP_PRUNED,
    *OBJECT_LOCK_QUERY,
)
_COMMON_HEADERS = (
    parameters.TIMEOUT,
    parameters.IDEMPOTENCY_KEY,
    parameters.IF_MATCH,
    parameters.IF_ABSENT,
    parameters.DIGEST,
    parameters.IN_PLACE_WRITE,
    WANTS_AUTHORS_HEADER,
)


def parts_with_examples() -> dict[str, Callable[[], str]]:
    return {
        f"{one.method.lower()} {one.route}": partial(_render_operation, one)
        for one in _documented_operations()
        if one.route in ROUTES_WITH_EXAMPLES
    }


def render_sections(titles: Iterable[str]) -> str:
    blocks = []
    for title in titles:
        blocks.append(f"## {title}")
        blocks += [_render_operation(one) for one in _documented_operations() if _section_of(one.route) == title]
    return join(*blocks)


def render_common_parameters() -> str:
    return _parameter_list(_COMMON_QUERY, _COMMON_HEADERS)


def render_headers() -> str:
    responses = [response for one in all_operations() for response in one.responses.values()]
    found = {header.name: header.text for response in responses for header in response.headers}
    fields = sorted(name for name, words in found.items() if _REPEATS_FIELD.match(words))
    others = [(f"`{name}`", escape(words)) for name, words in sorted(found.items()) if name not in fields]
    repeated = f"These repeat fields of the {object_link('Entry')} and its {object_link('ObjectLock')}"
    return join(bullets(others), f"{repeated}, and some are absent for a default value: {code_list(fields)}.")


def render_errors() -> str:
    errors = [error for code, error in BY_CODE.items() if code not in CLIENT_ONLY_CODES]
    errors.sort(key=lambda error: (error.status, error.code))
    return bullets((f"{error.status} `{error.code}`", describe_error(error)) for error in errors)


def describe_error(error: type[RaftfsError]) -> str:
    """Return the title of an error, and its docstring if it has one of its own."""
    return escape(f"{error.title}. {vars(error).get('__doc__') or ''}".strip())


def render_objects() -> str:
    schemas = document()["components"]["schemas"]
    blocks = []
    for title, names in OBJECTS.items():
        blocks.append(f"## {title}")
        blocks += [join(f"### `{name}`", _render_object(schemas[name])) for name in names]
    return join(*blocks)


def _documented_operations() -> list[ApiOperation]:
    """Omit each HEAD that only repeats its GET."""
    get_handlers = {one.handler for one in all_operations() if one.method == "GET"}
    return [one for one in all_operations() if one.method != "HEAD" or one.handler not in get_handlers]


def _section_of(route: str) -> str:
    """A route such as ``cluster/leader`` belongs with ``cluster``, unless it is listed itself."""
    for name in (route, route.partition("/")[0]):
        if name in _SECTION_BY_ROUTE:
            return _SECTION_BY_ROUTE[name]
    raise LookupError(f"add the route {route} to a section in {__file__}")


def _render_operation(one: ApiOperation) -> str:
    common = [each for each in (*one.query, *one.headers) if each in (*_COMMON_QUERY, *_COMMON_HEADERS)]
    as_for_get = [each for each in _parameters_of_get(one) if each in (*one.query, *one.headers) and each not in common]
    own_query = [each for each in one.query if each not in (*common, *as_for_get)]
    own_headers = [each for each in one.headers if each not in (*common, *as_for_get)]
    parameter_list = _parameter_list(own_query, own_headers)
    facts = []
    if parameter_list and _section_of(one.route) in ADMIN_SECTIONS:
        facts.append(f"Parameters: {code_list(each.name for each in (*own_query, *own_headers))}.")
        parameter_list = ""
    if as_for_get:
        facts.append(f"As for `GET`: {code_list(each.name for each in as_for_get)}.")
    if common and one.route in ROUTES_WITH_EXAMPLES:
        facts.append(f"Common parameters: {code_list(each.name for each in common)}.")
    if one.body:
        facts.append(f"Body: {' or '.join(map(_body_text, one.body))}.")
    if set(one.responses) != {HTTPStatus.NO_CONTENT}:
        facts.append(f"Response: {_responses_text(one)}.")
    return join(
        f"### `{one.method} {one.path}`",
        render_docstring(f"{one.summary} {one.text}".strip()),
        parameter_list,
        " ".join(facts),
    )


def _parameters_of_get(one: ApiOperation) -> list[Parameter]:
    """For a HEAD, return the parameters of the GET of its path."""
    gets = [get for get in all_operations() if (one.method, get.method, get.path) == ("HEAD", "GET", one.path)]
    return [each for get in gets for each in (*get.query, *get.headers)]


def _responses_text(one: ApiOperation) -> str:
    """Return the statuses with their bodies: ``200 or 201 with `Entry`; 204``."""
    statuses_by_body: dict[str, list[str]] = {}
    for status, response in sorted(one.responses.items()):
        body = "" if response.content is None else f" with {_body_text(response.content)}"
        statuses_by_body.setdefault(body, []).append(str(status))
    return "; ".join(" or ".join(statuses) + body for body, statuses in statuses_by_body.items())


def _body_text(body: BodyFormat) -> str:
    if not isinstance(body, str):
        return object_link(body.__name__)
    return "bytes" if body == "*/*" else f"`{body}`"


def object_link(name: str, page: str = OBJECTS_PAGE) -> str:
    """Return the name of a JSON object, as a link if the manual describes it."""
    return link(name, page) if name in DESCRIBED_OBJECTS else f"`{name}`"


def _parameter_list(query: Iterable[Parameter], headers: Iterable[Parameter]) -> str:
    items = [(f"`{one.name}`{_parameter_notes(one)}", escape(one.text)) for one in query]
    items += [(f"`{one.name}` header{_parameter_notes(one)}", escape(one.text)) for one in headers]
    return bullets(items)


def _parameter_notes(parameter: Parameter) -> str:
    """Return what the description of a parameter does not say, in parentheses."""
    notes = []
    if schema_text(parameter.schema) == "boolean":
        notes.append("boolean")
    if any(f"`{value}`" not in parameter.text for value in parameter.schema.get("enum", ())):
        notes.append(schema_text(parameter.schema))
    if parameter.required:
        notes.append("required")
    if default := parameter.schema.get("default"):
        notes.append(f"default `{str(default).lower()}`")
    return f" ({'; '.join(notes)})" if notes else ""


def _render_object(schema: dict[str, Any]) -> str:
    required = []
    optional = []
    for name, field in schema["properties"].items():
        notes = schema_text(field)
        default = re.fullmatch(r"Default: (`.+`)\.", field.get("description", ""))
        if default and default[1] not in ("`false`", "`0`"):
            notes += f"; default {default[1]}"
        text = f"`{name}`" if notes == "string" else f"`{name}` ({notes})"
        if name in schema.get("required", ()):
            required.append(text)
        else:
            optional.append(text)
    return join(
        render_docstring(schema["description"]),
        f"Required: {', '.join(required)}." if required else "",
        f"Optional: {', '.join(optional)}." if optional else "",
    )


def schema_text(schema: Mapping[str, Any]) -> str:
    """Return the type of a JSON schema in words, without its constraints and null: ``list of `Entry```."""
    if "$ref" in schema:
        return object_link(schema["$ref"].rpartition("/")[2], page="")
    if alternatives := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(schema_text(each) for each in alternatives if each not in ({"const": ""}, {"type": "null"}))
    if "const" in schema:
        return f"`{schema['const']}`"
    if "enum" in schema:
        return code_list(schema["enum"])
    if schema.get("type") == "array":
        return f"list of {schema_text(schema.get('items', {}))}"
    return str(schema.get("type", "any"))
