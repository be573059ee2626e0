"""``/openapi.json``: the OpenAPI document, generated from the route declarations and ``raftfs.models``."""

import re
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Any, Final

import msgspec
from pydantic import BaseModel
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode, models_json_schema

import raftfs
from raftfs.common.http import Request, Response, header_names
from raftfs.common.http.response import PROBLEM_CONTENT_TYPE
from raftfs.common.protocol.routes import RequiredAccess
from raftfs.common.thread_pool import to_thread
from raftfs.models import Problem
from raftfs.models.history import WatchEvent
from raftfs.server.api.protocol.body_constraints import add_constraints
from raftfs.server.api.protocol.operations import (
    ApiOperation,
    BodyFormat,
    Parameter,
    ResponseSpec,
    RouteGroup,
    all_operations,
    json_media_types,
    operation,
)
from raftfs.server.api.protocol.parameters import FORWARD, TIMEOUT, path_parameter

_JSON_TYPE: Final = "application/json"
_BINARY_TYPE: Final = "application/octet-stream"  # the only binary type that openapi-python-client supports
_OPERATION_TAG: Final = "op"
_LOCATION: Final = Parameter("Location", "In a 307 response, the URL at which to repeat the request.", required=True)
_API_DESCRIPTION: Final = (
    "The HTTP API of raftfs, a strongly consistent distributed file store replicated with Raft. Every node and every "
    "frontend serves the same API. Errors use the RFC 9457 problem details format and have a stable `code`. The error "
    "for a write also has an `outcome`, which says whether the write may have been applied."
)


class OpenApiRoute(RouteGroup):
    @operation(
        "GET /openapi.json",
        "Get the OpenAPI description of this API.",
        responses={200: ResponseSpec("OpenAPI 3.1", _JSON_TYPE)},
    )
    async def get(self, request: Request) -> Response:
        spec = await to_thread(document)
        prefix = request.client.folder or request.headers.get(header_names.PATH_PREFIX, "")
        if prefix and prefix.isascii():  # other bytes may not be encodable as JSON
            spec = spec | {"servers": [{"url": prefix}]}
        return Response(msgspec.json.encode(spec), content_type=_JSON_TYPE)


@cache
def document() -> dict[str, Any]:
    """Return the OpenAPI document, without the URL prefix that a reverse proxy may add."""
    declared = list(all_operations())
    schemas = _ComponentSchemas(declared)
    paths: dict[str, dict[str, Any]] = {}
    for one in declared:
        paths.setdefault(one.path, {})[one.method.lower()] = _operation_json(one, schemas)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftfs",
            "version": raftfs.__version__,
            "description": _API_DESCRIPTION,
            "license": {"name": "Apache License 2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        # The empty requirement is for servers without authentication.
        "security": [{"token": []}, {"certificate": []}, {}],
        "paths": paths,
        "components": {
            "schemas": schemas.components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}, "certificate": {"type": "mutualTLS"}},
        },
    }


def _operation_json(one: ApiOperation, schemas: _ComponentSchemas) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "operationId": f"{one.method.lower()}_{one.route.replace('/', '_')}",
        "tags": [one.path.removeprefix("/v1").split("/")[1].removesuffix(".json") or "page"],
        "summary": one.summary,
    }
    if one.text:
        fields["description"] = one.text
    if one.required_access in (RequiredAccess.NOTHING, RequiredAccess.ANYONE):
        fields["security"] = []
    fields["parameters"] = [
        *(_parameter_json(path_parameter(one.route, name), "path") for name in re.findall(r"{(\w+)}", one.path)),
        *(_parameter_json(parameter, "query") for parameter in one.query),
        *(_parameter_json(parameter, "header") for parameter in (*one.headers, TIMEOUT)),
    ]
    if one.body:
        content = schemas.content_map(one.body, json_media_types(one.method), "validation")
        fields["requestBody"] = {"content": content, "required": True}
    fields["responses"] = {
        str(status): _response_json(spec, schemas) for status, spec in sorted(possible_responses(one).items())
    }
    return fields


def possible_responses(one: ApiOperation) -> dict[int, ResponseSpec]:
    found = dict(one.responses)
    if FORWARD in one.query:
        found[307] = ResponseSpec(
            "Another node must handle the request, and `forward` is `never`.", _JSON_TYPE, (_LOCATION,)
        )
    for status, errors in one.errors_by_status().items():
        text = "; ".join(f"`{error.code}`: {error.title}" for error in errors)
        text = f"{found[status].text} {text}" if status in found else text
        found[status] = ResponseSpec(text, None if one.method == "HEAD" else Problem)
    return found


def _parameter_json(parameter: Parameter, location: str) -> dict[str, Any]:
    fields = {"name": parameter.name, "in": location, "description": parameter.text, "schema": dict(parameter.schema)}
    return fields | ({"required": True} if parameter.required or location == "path" else {})


def _response_json(spec: ResponseSpec, schemas: _ComponentSchemas) -> dict[str, Any]:
    fields: dict[str, Any] = {"description": spec.text}
    if spec.content is not None:
        types = (PROBLEM_CONTENT_TYPE if spec.content is Problem else _JSON_TYPE,)
        fields["content"] = schemas.content_map((spec.content,), types, "serialization")
    if spec.headers:
        fields["headers"] = {
            header.name: {"description": header.text, "schema": dict(header.schema), "required": header.required}
            for header in spec.headers
        }
    return fields


class _SchemaForGenerators(GenerateJsonSchema):
    """Generates JSON schemas from which the usual tools derive the right types."""

    def field_title_should_be_set(self, schema: Any) -> bool:
        return False  # it would only repeat the field's name

    def model_schema(self, schema: Any) -> dict[str, Any]:
        generated = super().model_schema(schema)
        add_constraints(schema["cls"], generated)
        for name, field in generated.get("properties", {}).items():
            if "default" not in field:
                continue
            if name == _OPERATION_TAG:  # its default serves only Python's constructors
                generated["required"] = [name, *generated.get("required", ())]
                continue
            # openapi-typescript makes a field with a default required, but requests and responses may omit it.
            default = field.pop("default")
            if default is not None:
                field["description"] = f"Default: `{msgspec.json.encode(default).decode()}`."
        return generated


def _opaque_content(media_type: str, mode: JsonSchemaMode) -> dict[str, Any]:
    """Describe a body without a model. Generators skip one that has no schema."""
    if media_type.startswith("text/"):
        return {media_type: {"schema": {"type": "string"}}}
    if media_type in (_JSON_TYPE, "application/x-www-form-urlencoded"):
        return {media_type: {"schema": {"type": "object", "additionalProperties": True}}}
    content: dict[str, Any] = {_BINARY_TYPE: {"schema": {"type": "string", "format": "binary"}}}
    if mode == "serialization":
        content.setdefault(media_type, {})
    return content


class _ComponentSchemas:
    """The JSON schemas of all models that the operations use."""

    def __init__(self, declared: Iterable[ApiOperation]) -> None:
        # A dict preserves the order of the routes, which makes the document deterministic.
        used: dict[tuple[type[BaseModel], JsonSchemaMode], None] = {(Problem, "serialization"): None}
        used[WatchEvent, "serialization"] = None  # the data of server-sent events, for which no route has a schema
        for one in declared:
            used |= {(body, "validation"): None for body in one.body if isinstance(body, type)}
            contents = (spec.content for spec in one.responses.values())
            used |= {(content, "serialization"): None for content in contents if isinstance(content, type)}
        self._references, schema = models_json_schema(
            list(used), ref_template="#/components/schemas/{model}", schema_generator=_SchemaForGenerators
        )
        self.components: dict[str, Any] = schema["$defs"]

    def content_map(self, contents: Iterable[BodyFormat], types: Sequence[str], mode: JsonSchemaMode) -> dict[str, Any]:
        """Return the OpenAPI ``content`` object: a schema per media type. ``types``: the media types for models."""
        found: dict[str, Any] = {}
        for content in contents:
            if isinstance(content, str):
                found |= _opaque_content(content, mode)
            else:
                found |= {type: {"schema": self._references[content, mode]} for type in types}
        return found
