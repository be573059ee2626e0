"""The routes, headers, errors and JSON objects of the HTTP API, from the document that ``/openapi.json`` serves."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from docs.references.markdown import escape, join, link, render_docstring, table
from raftfs.errors import BY_CODE, RaftfsError
from raftfs.server.api.openapi import document

CLIENT_ONLY_CODES = frozenset({"bad_answer", "not_trusted", "config_error", "cluster_error"})


def render_routes() -> str:
    """Return a table with a row for each route. HEAD is omitted, because every GET route supports it."""
    rows = [
        (
            link(f"{method} {path}"),
            escape(operation["summary"]),
            ", ".join(f"`{name}`" for name in _query_parameter_names(operation)),
        )
        for path, method, operation in _iter_operations()
        if method != "HEAD"
    ]
    return table(("route", "description", "query parameters"), rows)


def render_headers() -> str:
    responses = [response for *_, operation in _iter_operations() for response in operation["responses"].values()]
    found = {
        name: header["description"] for response in responses for name, header in response.get("headers", {}).items()
    }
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


def render_operations() -> str:
    """Return a section for each method of each route."""
    return join(
        *(
            join(f"### `{method} {path}`", _render_operation(operation))
            for path, method, operation in _iter_operations()
        )
    )


def render_models() -> str:
    """Return a section for each JSON object."""
    schemas = document()["components"]["schemas"]
    return join(*(join(f"### `{name}`", _render_model(schema)) for name, schema in sorted(schemas.items())))


def _iter_operations() -> Iterator[tuple[str, str, dict[str, Any]]]:
    for path, methods in document()["paths"].items():
        for method, operation in methods.items():
            yield path, method.upper(), operation


def _query_parameter_names(operation: dict[str, Any]) -> list[str]:
    return [parameter["name"] for parameter in operation["parameters"] if parameter["in"] == "query"]


def _render_operation(operation: dict[str, Any]) -> str:
    parameters = [
        (f"`{one['name']}`", one["in"], escape(one["description"]), schema_text(one["schema"]) + _required_suffix(one))
        for one in operation["parameters"]
    ]
    responses = [
        (
            status,
            escape(response["description"]),
            _render_media_types(response),
            ", ".join(f"`{name}`" for name in response.get("headers", ())),
        )
        for status, response in operation["responses"].items()
    ]
    return join(
        render_docstring(f"{operation['summary']} {operation.get('description', '')}".strip()),
        table(("parameter", "location", "description", "type"), parameters),
        f"Request body: {_render_media_types(operation['requestBody'])}." if "requestBody" in operation else "",
        table(("status", "description", "body", "headers"), responses),
    )


def _required_suffix(parameter: dict[str, Any]) -> str:
    return " (required)" if parameter.get("required") else ""


def _render_media_types(part: dict[str, Any]) -> str:
    """Return the media types of a request or response body, grouped by their model."""
    by_model: dict[str, list[str]] = {}
    for media_type, content in part.get("content", {}).items():
        by_model.setdefault(schema_text(content.get("schema", {})), []).append(f"`{media_type}`")
    return "; ".join(f"{model} as {' or '.join(types)}".removeprefix("any as ") for model, types in by_model.items())


def _render_model(schema: dict[str, Any]) -> str:
    required = schema.get("required", ())
    rows = [
        (
            f"`{name}`",
            schema_text(field),
            "" if name in required else f"`{json.dumps(field['default'])}`" if "default" in field else "",
        )
        for name, field in schema.get("properties", {}).items()
    ]
    return join(render_docstring(schema.get("description", "")), table(("field", "type", "default"), rows))


def schema_text(schema: dict[str, Any]) -> str:
    """Return a JSON schema in words: ``integer from 1``, ``list of `Entry` or null``."""
    if "$ref" in schema:
        return link(schema["$ref"].rpartition("/")[2])
    if "anyOf" in schema:
        return " or ".join(schema_text(each) for each in schema["anyOf"] if each != {"const": ""})
    if "const" in schema:
        return f"`{schema['const']}`"
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    kind = schema.get("type", "any")
    if kind == "array":
        return f"list of {schema_text(schema.get('items', {}))}"
    if "pattern" in schema:
        return f"string matching `{schema['pattern']}`"
    low, above, high = (schema.get(name) for name in ("minimum", "exclusiveMinimum", "maximum"))
    is_whole = low is not None and low == int(low)  # older releases of pydantic write 0.0
    limits = [f"from {int(low):,}"] if is_whole else [f"greater than {above:g}"] if above is not None else []
    upto = "to" if is_whole else "and at most" if limits else "up to"
    limits += [f"{upto} {int(high) if high == int(high) else high:,}"] if high is not None and high < 2**63 - 1 else []
    return " ".join([kind, *limits])
