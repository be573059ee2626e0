"""The server accepts what the OpenAPI document allows. Requests vary one parameter or field at a time, through the
choices and bounds of its schema and through awkward texts."""

import re
from collections.abc import Iterator
from itertools import combinations
from typing import Any
from urllib.parse import quote, urlencode

import pytest
from jsonschema import Draft202012Validator

from raftfs.server.api.openapi import document
from tests.server.api.calls import ApiDriver

TEXTS = ("abcd", "", "/ü %", "a/../b")
FORMATTED_TEXTS = (
    "a" * 32,
    "a" * 40,
    "a" * 64,
    "1",
    '"r1"',
    "*",
    "reader",
    "a:b",
    "s3:ObjectCreated:*",
    "arn:raftfs:sqs::a:webhook",
)
FILE_ROUTES = "files|dirs|rename|copy|compose|transactions|history/|undelete|forget|public|uploads|archive|bookmark"
OTHER_ROUTES = (
    "buckets|quotas|history-|object-lock|retention|legal-hold|version-tags|snapshots|changes|undo|tokens|users|"
    "service-accounts|session|people|shares|leases|locks|cluster/cors|delete-keys|directory-keys"
)
BEYOND_A_SCHEMA = re.compile(
    "|".join(
        (
            # It depends on the cluster's state.
            r"9223372036854775807|the cursor|object lock is not enabled|the root directory|/ cannot be",
            r"cannot be enabled for /|/ is not a bucket|into itself|is outside /|revision is 0|once it is configured",
            r"is not inside a bucket|has no stored token",
            r"never matches|is not the name of a header",  # accepted where it is stored already
            # A string holds a document of its own.
            r"the policy cannot be parsed",
            # It depends on another parameter or field.
            r"query parameters? .* require|needs both a mode|only in a recursive listing|has no destination",
            r"sizes add up|name of another upload|one for each operation",
        )
    )
)


def is_valid(value: Any, schema: dict[str, Any]) -> bool:
    return Draft202012Validator(schema | {"components": document()["components"]}).is_valid(value)


def allowed_values(schema: dict[str, Any]) -> list[Any]:
    if "$ref" in schema:
        return allowed_values(document()["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    if alternatives := schema.get("anyOf") or schema.get("oneOf"):
        return [value for each in alternatives for value in allowed_values(each)]
    if "const" in schema:
        return [schema["const"]]
    if "enum" in schema:
        return schema["enum"]
    match schema["type"]:
        case "object":
            return allowed_objects(schema)
        case "array" if "prefixItems" in schema:
            return [[allowed_values(each)[0] for each in schema["prefixItems"]]]
        case "array":
            return [[item] for item in allowed_values(schema["items"])] + ([] if schema.get("minItems") else [[]])
        case "string":
            valid = [text for text in TEXTS if is_valid(text, schema)]
            return valid if "abcd" in valid else [text for text in FORMATTED_TEXTS if is_valid(text, schema)] + valid
        case "integer" | "number":
            bounds = [schema.get("minimum", 1), schema.get("maximum", 1)]
            return bounds if schema["type"] == "number" else [min(int(bound), 2**63 - 1) for bound in bounds]
        case "boolean":
            return [True, False]
        case _:
            return [None]


def allowed_objects(schema: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a smallest valid object, and its valid variations in one field."""
    values = {name: allowed_values(field) for name, field in schema.get("properties", {}).items()}
    rules = Draft202012Validator(schema.get("if", {}))
    smallest = (
        {name: values[name][0] for name in (*schema.get("required", ()), *optional)}
        for count in range(3)
        for optional in combinations(values, count)
    )
    base = next(filter(rules.is_valid, smallest))
    variations = [base | {name: value} for name in values for value in values[name]]
    return [base, *filter(rules.is_valid, variations)]


def allowed_requests(path: str, operation: dict[str, Any]) -> Iterator[tuple[str, Any, dict[str, str]]]:
    """Yield targets, bodies and headers."""
    parameters = [one for one in operation["parameters"] if one["name"] != "Raftfs-Timeout"]
    values = {(one["in"], one["name"]): allowed_values(one["schema"]) for one in parameters}
    required = {key: values[key][0] for key, one in zip(values, parameters, strict=True) if one.get("required")}
    content = operation.get("requestBody", {}).get("content", {}).get("application/json")
    bodies = [b""] if content is None else allowed_values(content["schema"])
    variations = [(required, body) for body in bodies]
    variations += [(required | {key: value}, bodies[0]) for key in values for value in values[key]]
    for given, body in variations:
        parts: dict[str, dict[str, str]] = {"path": {}, "query": {}, "header": {}}
        for (location, name), value in given.items():
            parts[location][name] = str(value).lower() if isinstance(value, bool) else str(value)
        target = path.format(**{name: quote(text, safe="") for name, text in parts["path"].items()})
        yield f"{target}?{urlencode(parts['query'])}", body, parts["header"]


@pytest.mark.parametrize("routes", [FILE_ROUTES, OTHER_ROUTES], ids=["files", "others"])
async def test_allowed_requests_are_not_rejected_as_malformed(api: ApiDriver, routes: str) -> None:
    rejections = set()
    accepted = 0
    for path, methods in document()["paths"].items():
        if not re.match(f"/v1/({routes})", path):
            continue
        for method, operation in methods.items():
            for target, body, headers in allowed_requests(path, operation):
                response = await api.send(method.upper(), target, body, **headers)
                accepted += response.status < 300
                if response.status not in (400, 500):
                    continue
                detail = response.problem["detail"]
                if detail.startswith("invalid request body") or not BEYOND_A_SCHEMA.search(detail):
                    rejections.add(f"{method} {path}: {detail}")
    assert not rejections, "\n".join(sorted(rejections))
    assert accepted > 100
