"""``/openapi.json``: the OpenAPI document, generated from the route declarations and ``raftfs.models``."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Any, Final

import msgspec
from pydantic import BaseModel
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode, models_json_schema

import raftfs
from raftfs import models
from raftfs.http import Request, Response, header_names
from raftfs.http.response import PROBLEM_TYPE
from raftfs.http.routes import Need
from raftfs.models import Problem
from raftfs.server.api.protocol.operations import (
    Answer,
    Content,
    Operation,
    Parameter,
    Routes,
    json_types,
    operation,
    operations,
)
from raftfs.server.api.protocol.parameters import FORWARD, IN_PATHS, TIMEOUT

_JSON: Final = "application/json"
_LOCATION: Final = Parameter("Location", "In a 307 response, the URL at which to repeat the request.", required=True)
_TEXT: Final = (
    "The HTTP API of raftfs, a strongly consistent distributed file store replicated with Raft. Every node and every "
    "frontend serves the same API. Errors use the RFC 9457 problem details format and have a stable `code`. The error "
    "for a write also has an `outcome`, which says whether the write may have been applied."
)


class DocumentRoute(Routes):
    @operation(
        "GET /openapi.json", "Get the OpenAPI description of this API.", answers={200: Answer("OpenAPI 3.1", _JSON)}
    )
    async def get(self, request: Request) -> Response:
        shown = await asyncio.to_thread(document)
        folder = request.client.folder or request.headers.get(header_names.FOLDER, "")
        if folder and folder.isascii():  # other bytes may not be encodable as JSON
            shown = shown | {"servers": [{"url": folder}]}
        return Response(msgspec.json.encode(shown), content_type=_JSON)


@cache
def document() -> dict[str, Any]:
    """Return the OpenAPI document, without the URL prefix that a reverse proxy may add."""
    known = list(operations())
    schemas = _Schemas(known)
    paths: dict[str, dict[str, Any]] = {}
    for one in known:
        paths.setdefault(one.path, {})[one.method.lower()] = _operation(one, schemas)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftfs",
            "version": raftfs.__version__,
            "description": _TEXT,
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


def _operation(one: Operation, schemas: _Schemas) -> dict[str, Any]:
    shown: dict[str, Any] = {
        "operationId": f"{one.method.lower()}_{one.route.replace('/', '_')}",
        "tags": [one.path.removeprefix("/v1").split("/")[1].removesuffix(".json") or "page"],
        "summary": one.summary,
    }
    if one.text:
        shown["description"] = one.text
    if one.need is Need.NOTHING:
        shown["security"] = []
    shown["parameters"] = [
        *(_parameter(IN_PATHS[name], "path") for name in re.findall(r"{(\w+)}", one.path)),
        *(_parameter(parameter, "query") for parameter in one.query),
        *(_parameter(parameter, "header") for parameter in (*one.headers, TIMEOUT)),
    ]
    if one.body:
        content = schemas.contents(one.body, json_types(one.method), "validation")
        shown["requestBody"] = {"content": content, "required": True}
    shown["responses"] = {str(status): _response(answer, schemas) for status, answer in sorted(answers(one).items())}
    return shown


def answers(one: Operation) -> dict[int, Answer]:
    found = dict(one.answers)
    if FORWARD in one.query:
        found[307] = Answer("Another node must handle the request, and `forward` is `never`.", _JSON, (_LOCATION,))
    for status, errors in one.refusals().items():
        text = "; ".join(f"`{error.code}`: {error.title}" for error in errors)
        text = f"{found[status].text} {text}" if status in found else text
        found[status] = Answer(text, None if one.method == "HEAD" else Problem)
    return found


def _parameter(parameter: Parameter, place: str) -> dict[str, Any]:
    shown = {"name": parameter.name, "in": place, "description": parameter.text, "schema": dict(parameter.schema)}
    return shown | ({"required": True} if parameter.required or place == "path" else {})


def _response(answer: Answer, schemas: _Schemas) -> dict[str, Any]:
    shown: dict[str, Any] = {"description": answer.text}
    if answer.content is not None:
        types = (PROBLEM_TYPE if _model(answer.content) is Problem else _JSON,)
        shown["content"] = schemas.contents((answer.content,), types, "serialization")
    if answer.headers:
        shown["headers"] = {
            header.name: {"description": header.text, "schema": dict(header.schema), "required": header.required}
            for header in answer.headers
        }
    return shown


def _model(content: Content | None) -> type[BaseModel] | None:
    """Return the pydantic model that ``content`` refers to, or None for a media type."""
    if not isinstance(content, str):
        return content
    return None if "/" in content else getattr(models, content)


class _Plain(GenerateJsonSchema):
    """Omits the title of each field, which would only repeat the field's name."""

    def field_title_should_be_set(self, schema: Any) -> bool:
        return False


class _Schemas:
    """The JSON schemas of all models that the operations use."""

    def __init__(self, known: Iterable[Operation]) -> None:
        # A dict preserves the order of the routes, which makes the document deterministic.
        wanted: dict[tuple[type[BaseModel], JsonSchemaMode], None] = {(Problem, "serialization"): None}
        for one in known:
            wanted |= {(model, "validation"): None for body in one.body if (model := _model(body))}
            contents = (answer.content for answer in one.answers.values())
            wanted |= {(model, "serialization"): None for content in contents if (model := _model(content))}
        self._references, shown = models_json_schema(
            list(wanted), ref_template="#/components/schemas/{model}", schema_generator=_Plain
        )
        self.components: dict[str, Any] = shown["$defs"]

    def contents(self, contents: Iterable[Content], types: Sequence[str], mode: JsonSchemaMode) -> dict[str, Any]:
        """Return the OpenAPI ``content`` object: a schema per media type. ``types``: the media types for models."""
        found: dict[str, Any] = {}
        for content in contents:
            if model := _model(content):
                found |= {type: {"schema": self._references[model, mode]} for type in types}
            elif isinstance(content, str):
                found[content] = {}
        return found
