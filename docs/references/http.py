"""The routes, headers, errors and JSON objects of the HTTP API, from the declarations behind ``/openapi.json``."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from docs.references.markdown import escape, join, link, render_docstring, table
from raftfs.errors import BY_CODE, RaftfsError
from raftfs.server.api.openapi import document
from raftfs.server.api.protocol import parameters
from raftfs.server.api.protocol.authors import WANTS_AUTHORS_HEADER
from raftfs.server.api.protocol.object_lock import OBJECT_LOCK_QUERY
from raftfs.server.api.protocol.operations import ApiOperation, BodyFormat, Parameter, all_operations

CLIENT_ONLY_CODES = frozenset({"bad_answer", "not_trusted", "config_error", "cluster_error"})
OBJECTS_PAGE = "http-objects.md"
_READABLE_PATTERN_CHARACTERS_MAX = 48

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
INTERNAL_SECTIONS = {
    "Backups and replicators": (
        "export",
        "configuration",
        "counters",
        "backups/secrets",
        "follow/lag",
        "follow/changes",
        "follow/withhold",
    ),
    "Gateways": ("token/s3", "local-reads"),
    "Mounts": ("delegations",),
    "Dashboard": ("markdown",),
}
_SECTION_BY_ROUTE = dict.fromkeys(ROUTES_WITH_EXAMPLES, "") | {
    route: title
    for title, routes in (APPLICATION_SECTIONS | ADMIN_SECTIONS | INTERNAL_SECTIONS).items()
    for route in routes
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
    return _parameter_table(_COMMON_QUERY, _COMMON_HEADERS)


def render_headers() -> str:
    responses = [response for one in all_operations() for response in one.responses.values()]
    found = {header.name: header.text for response in responses for header in response.headers}
    return table(("header", "description"), [(f"`{name}`", escape(words)) for name, words in sorted(found.items())])


def render_errors() -> str:
    known = sorted(
        (error.status, code, describe_error(error)) for code, error in BY_CODE.items() if code not in CLIENT_ONLY_CODES
    )
    return table(
        ("status", "code", "description"), [(str(status), f"`{code}`", words) for status, code, words in known]
    )


def describe_error(error: type[RaftfsError]) -> str:
    """Return the title of an error, and its docstring if it has one of its own."""
    return escape(f"{error.title}. {vars(error).get('__doc__') or ''}".strip())


def render_models() -> str:
    """Return a section for each JSON object."""
    schemas = document()["components"]["schemas"]
    return join(*(join(f"### `{name}`", _render_model(schema)) for name, schema in sorted(schemas.items())))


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
    own_query = [each for each in one.query if each not in _COMMON_QUERY]
    own_headers = [each for each in one.headers if each not in _COMMON_HEADERS]
    common = [each.name for each in (*one.query, *one.headers) if each not in (*own_query, *own_headers)]
    facts = []
    if common:
        facts.append(f"- Common parameters: {_code_list(common)}")
    if one.body:
        facts.append(f"- Body: {' or '.join(map(_body_text, one.body))}")
    for status, response in sorted(one.responses.items()):
        body = "" if response.content is None else f" ({_body_text(response.content)})"
        facts.append(f"- {status}{body}: {escape(response.text)}")
    if one.raises:
        facts.append(f"- Errors: {_code_list(sorted({error.code for error in one.raises}))}")
    return join(
        f"### `{one.method} {one.path}`",
        render_docstring(f"{one.summary} {one.text}".strip()),
        _parameter_table(own_query, own_headers),
        "\n".join(facts),
    )


def _code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _body_text(body: BodyFormat) -> str:
    if not isinstance(body, str):
        return link(body.__name__, OBJECTS_PAGE)
    return "bytes" if body == "*/*" else f"`{body}`"


def _parameter_table(query: Iterable[Parameter], headers: Iterable[Parameter]) -> str:
    rows = [(f"`{one.name}`", escape(one.text), _parameter_type(one)) for one in query]
    rows += [(f"`{one.name}` header", escape(one.text), _parameter_type(one)) for one in headers]
    return table(("parameter", "description", "type"), rows)


def _parameter_type(parameter: Parameter) -> str:
    text = schema_text(parameter.schema)
    if parameter.required:
        return f"{text}; required"
    if default := parameter.schema.get("default"):
        return f"{text}; default `{default}`"
    return text


def _render_model(schema: dict[str, Any]) -> str:
    required = schema.get("required", ())
    rows = [
        (f"`{name}`", schema_text(field), "Required." if name in required else field.get("description", ""))
        for name, field in schema.get("properties", {}).items()
    ]
    return join(render_docstring(schema.get("description", "")), table(("field", "type", "notes"), rows))


def schema_text(schema: Mapping[str, Any]) -> str:
    """Return a JSON schema in words: ``integer from 1``, ``list of `Entry` or null``."""
    if "$ref" in schema:
        return link(schema["$ref"].rpartition("/")[2])
    if alternatives := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(schema_text(each) for each in alternatives if each != {"const": ""})
    if "const" in schema:
        return f"`{schema['const']}`"
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    kind = schema.get("type", "any")
    if kind == "array":
        return f"list of {schema_text(schema.get('items', {}))}"
    if schema.get("pattern") == parameters.PATH_SCHEMA["pattern"]:
        return "path"
    if 0 < len(schema.get("pattern", "")) <= _READABLE_PATTERN_CHARACTERS_MAX:
        return f"string matching `{schema['pattern']}`"
    low, above, high = (schema.get(name) for name in ("minimum", "exclusiveMinimum", "maximum"))
    is_whole = low is not None and low == int(low)  # older releases of pydantic write 0.0
    limits = [f"from {int(low):,}"] if is_whole else [f"greater than {above:g}"] if above is not None else []
    upto = "to" if is_whole else "and at most" if limits else "up to"
    limits += [f"{upto} {int(high) if high == int(high) else high:,}"] if high is not None and high < 2**63 - 1 else []
    return " ".join([kind, *limits])
