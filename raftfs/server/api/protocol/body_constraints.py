"""The constraints on request bodies, as JSON Schema for the OpenAPI document.

Validators, handlers and the state machine enforce them, with better messages. A test compares this module with those.
"""

from typing import Any, Final, TypeAlias

from pydantic import BaseModel

from raftfs import limits, models
from raftfs.common import permissions
from raftfs.common.net.tokens import CHOSEN_S3_SECRET, TOKEN_NAME
from raftfs.models import buckets, replication, transactions, users
from raftfs.models.binding_conditions import BindingCondition
from raftfs.models.object_lock import ObjectLockConfigRequest, RetentionRequest
from raftfs.models.sign_in import SignInRequest
from raftfs.models.temporary_keys import TemporaryKeyRequest
from raftfs.server.api.protocol.parameters import PATH_SCHEMA, UPLOAD_NAME_SCHEMA

_Schema: TypeAlias = dict[str, Any]


def _matching(pattern: str) -> _Schema:
    return {"type": "string", "pattern": f"^(?:{pattern})$"}


def _has(name: str, **value: Any) -> _Schema:
    return {"required": [name], "properties": {name: value}}


def _given(*names: str) -> _Schema:
    """None of the fields is absent or null."""
    return {"required": list(names), "properties": {name: {"not": {"type": "null"}} for name in names}}


def _omitted(*names: str) -> _Schema:
    return {"properties": {name: {"type": "null"} for name in names}}


def _exactly_one(*names: str) -> _Schema:
    return {"oneOf": [_given(name) for name in names]}


def _all_or_none(*names: str) -> _Schema:
    return {"anyOf": [_given(*names), _omitted(*names)]}


_ACTION: Final = "|".join(("reader", "writer", *permissions.ACTIONS, permissions.BELOW, permissions.WILDCARD))
_CHOSEN_SECRET: Final = _matching(CHOSEN_S3_SECRET.pattern)
_GENERATED_SECRET: Final = _matching("[A-Za-z0-9]{40}")
_TOKEN_NAME: Final = _matching(TOKEN_NAME.pattern)

_FIELDS_OF_ALL_REQUESTS: Final[dict[str, _Schema]] = {
    "path": PATH_SCHEMA,
    "from": PATH_SCHEMA,
    "to": PATH_SCHEMA,
    "lease": PATH_SCHEMA,
    "upload": UPLOAD_NAME_SCHEMA,
    "content_type": _matching(" *[!-~][ -~]*") | {"maxLength": limits.CONTENT_TYPE_BYTES_MAX},
    "data": _matching("[A-Za-z0-9+/_-]*={0,2}"),
}
_FIELDS: Final[dict[type[BaseModel], dict[str, _Schema]]] = {
    models.TransferRequest: {"to": {}},  # a member, not a path
    models.Grant: {"role": _matching(f"admin|(?:{_ACTION})(?:,(?:{_ACTION}))*"), "prefix": PATH_SCHEMA},
    models.TokenRequest: {"name": _TOKEN_NAME, "s3_secret": _CHOSEN_SECRET},
    models.LeaseRequest: {"name": PATH_SCHEMA | {"minLength": 1}},
    models.SnapshotRequest: {"name": _matching("[^/]+")},
    models.CorsRequest: {
        "origins": {"items": _matching(models.CORS_ORIGIN_PATTERN) | {"maxLength": limits.CORS_ORIGIN_BYTES_MAX}}
    },
    buckets.CorsRule: {
        "origins": {"minItems": 1},
        "methods": {"minItems": 1, "items": {"type": "string", "enum": list(buckets.CORS_METHODS)}},
        "max_age_s": {"minimum": 0},
    },
    buckets.NotificationRule: {
        "kind": {"enum": list(buckets.NOTIFICATION_KINDS)},
        "arn": _matching(buckets.RECEIVER_ARN_PATTERN.pattern),
        "events": {"minItems": 1, "items": _matching("s3:.+")},
    },
    buckets.HistoryPolicy: {"age_s": {"maximum": limits.HISTORY_AGE_S_MAX}},
    transactions.CopyVersionRequest: {"source": PATH_SCHEMA, "target": PATH_SCHEMA},
    replication.Marker: {"paths": {"items": PATH_SCHEMA}},
    replication.FailedPath: {"path": PATH_SCHEMA},
    users.UserRequest: {"secret": _CHOSEN_SECRET, "policies": {"items": _matching("[A-Za-z0-9][A-Za-z0-9._@-]{0,62}")}},
    users.ServiceAccountRequest: {"name": _TOKEN_NAME, "secret": _CHOSEN_SECRET},
    users.ServiceAccountPatch: {"secret": _CHOSEN_SECRET},
    TemporaryKeyRequest: {"s3_secret": _GENERATED_SECRET},
}

_CONTENT: Final = [_exactly_one("data", "text", "upload"), _all_or_none("upload", "size")]
_RETENTION: Final = [_all_or_none("mode", "retain_until_ms")]
_COMBINATIONS: Final[dict[type[BaseModel], list[_Schema]]] = {
    transactions.WriteOperation: _CONTENT,
    transactions.AppendOperation: _CONTENT,
    transactions.Precondition: [
        {"if": _has("exists", const=False), "then": _omitted("revision", "type", "unchanged_since")}
    ],
    transactions.FilePart: [
        _exactly_one("path", "upload", "data", "text"),
        {"if": _omitted("path"), "then": _omitted("length", "revision", "version")},
        {"if": _has("offset", minimum=1), "then": _given("path")},
    ],
    models.ObjectLockRequest: _RETENTION,
    RetentionRequest: _RETENTION,
    ObjectLockConfigRequest: [
        {"if": _given("mode"), "then": _exactly_one("days", "years"), "else": _omitted("days", "years")}
    ],
    models.ForgetRequest: [{"anyOf": [_has(name, type="array", minItems=1) for name in ("revisions", "version_ids")]}],
    models.SnapshotRequest: [{"if": _has("locked", const=True), "then": _given("expires_s")}],
    models.TokenRequest: [
        {"oneOf": [_has("certificate", const=True), {"not": _omitted("sha256", "s3_secret")}]},
        {"if": _given("sha256", "s3_secret"), "then": _has("s3_secret", **_GENERATED_SECRET)},
    ],
    models.ShareRequest: [
        {"if": _has("public", const=True), "then": _omitted("sha256", "password"), "else": _given("sha256")},
        {"if": _has("listing", const=False), "then": _has("public", const=True)},
    ],
    SignInRequest: [_exactly_one("authorization", "device_code", "jwt"), {"not": _omitted("provider", "jwt")}],
    BindingCondition: [_exactly_one("value", "prefix")],
}


def add_constraints(model: type[BaseModel], schema: _Schema) -> None:
    """Complete the schema that pydantic has generated for a model."""
    constraints = _FIELDS.get(model, {})
    if model.model_config.get("extra") == "forbid":  # a request
        constraints = _FIELDS_OF_ALL_REQUESTS | constraints
    for name, field in schema.get("properties", {}).items():
        not_null = field["anyOf"][0] if "anyOf" in field else field
        not_null.update(constraints.get(name, {}))
    rules = [rule for base in model.__mro__ for rule in _COMBINATIONS.get(base, ())]
    if rules:
        # This means "allOf", from which generators would derive unusable types. They ignore a condition.
        schema["if"] = {"allOf": rules}
        schema["else"] = False
