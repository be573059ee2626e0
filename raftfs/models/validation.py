"""Builds pydantic models from values and request bodies, and turns validation errors into messages for users."""

import codecs
import re
from collections.abc import Callable, Sized
from typing import Any, Final, Literal, cast, get_args, get_origin
lazy from difflib import get_close_matches

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from raftfs.common.redaction import redact
from raftfs.common.wording import plural
from raftfs.errors import InvalidRequest

_TYPE_DESCRIPTIONS: Final = {
    "int": "an integer",
    "float": "a number",
    "finite": "a finite number",
    "bool": "true or false",
    "string": "a string",
    "bytes": "a string",
    "path": "a path",
    "list": "a list",
    "tuple": "a list",
    "set": "a list",
    "dict": "an object (in TOML, a table)",
    "model": "an object (in TOML, a table)",
    "none": "null",
}
"""Describes the expected value, keyed by the first word of a pydantic error type such as ``int_parsing``."""
_BOUND_DESCRIPTIONS: Final = {"gt": "greater than", "ge": "at least", "lt": "less than", "le": "at most"}
_PATTERN_DESCRIPTIONS: Final = {
    "^[0-9a-f]{64}$": "a SHA-256 digest (64 lowercase hexadecimal digits)",
    "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$": "1 to 63 letters, digits, '.', '_' or '-', starting with a letter or digit",
}
_SECRET_KEY: Final = re.compile(r"token|secret|password|sha256")  # values of such keys must not reach a log
_VALUE_CHARS_MAX: Final = 60  # characters of a value that a message shows


def build_model[**P, Model: BaseModel](model: Callable[P, Model], *args: P.args, **values: P.kwargs) -> Model:
    """Construct a model from these values. Raise InvalidRequest if they are invalid."""
    try:
        return model(*args, **values)
    except ValidationError as error:
        raise InvalidRequest(wrong_fields(error, cast("type[BaseModel]", model))) from None


def parse_json_body[Model: BaseModel](model: type[Model], data: bytes) -> Model:
    """Parse a JSON request body, which may start with a byte order mark. Raise InvalidRequest if it is invalid."""
    data = redact(data)
    try:
        return model.model_validate_json(data.removeprefix(codecs.BOM_UTF8), strict=True)
    except ValidationError as error:
        raise InvalidRequest(f"invalid request body: {wrong_fields(error, model)}") from None


def match_case_of_choices(value: object, annotation: Any) -> object:
    """Return ``value`` with each word spelled like the ``Literal`` of its type that differs from it only in case."""
    if isinstance(value, str):
        spellings = {choice.lower(): choice for choice in _choices_in_annotation(annotation)}
        return spellings.get(value.lower(), value)
    if isinstance(value, list):
        return [match_case_of_choices(item, annotation) for item in value]
    if isinstance(value, dict) and len(models := _models_in_annotation(annotation)) == 1:
        types = {name: field.annotation for name, field in models[0].model_fields.items()}
        return {name: match_case_of_choices(item, types.get(name)) for name, item in value.items()}
    return value


def _choices_in_annotation(annotation: Any) -> list[str]:
    if get_origin(annotation) is Literal:
        return [choice for choice in get_args(annotation) if isinstance(choice, str)]
    return [choice for each in get_args(annotation) for choice in _choices_in_annotation(each)]


def wrong_fields(error: ValidationError, model: type[BaseModel]) -> str:
    """Describe the first five invalid fields, each with the reason. ``model`` is the class that rejected the values."""
    return "; ".join(": ".join(_describe_error(one, model)) for one in error.errors()[:5])


def _describe_error(detail: ErrorDetails, model: type[BaseModel]) -> list[str]:
    """Return the field's name (omitted if the whole value is invalid) and the reason."""
    field = ".".join(map(str, detail["loc"]))
    if detail["type"] == "extra_forbidden":
        return [
            field,
            "unknown field" + _suggest_field(str(detail["loc"][-1]), _nested_model(model, detail["loc"][:-1])),
        ]
    return [field, error_reason(detail)] if field else [error_reason(detail)]


def error_reason(detail: ErrorDetails) -> str:
    """Describe the allowed values and the given one, in wording that does not depend on pydantic."""
    kind, context = detail["type"], detail.get("ctx", {})
    match kind:
        case "value_error" | "assertion_error":  # raised by a validator of raftfs
            return str(context["error"])
        case "missing":
            return "is required"
        case "json_invalid":
            position = re.search(r" at line \d+ column \d+", str(context.get("error")))
            return f"not valid JSON{position[0] if position else ''}"
        case "union_tag_not_found":
            return f"the field {context['discriminator']} is required"
        case "union_tag_invalid":
            return (
                f"{context['discriminator']} must be one of {context['expected_tags']}, but is "
                f"{_format_value(context['tag'])}"
            )
        case "too_short" | "too_long" | "string_too_short" | "string_too_long" | "bytes_too_short" | "bytes_too_long":
            bound, limit = ("least", context["min_length"]) if "short" in kind else ("most", context["max_length"])
            unit = {"string": "character", "bytes": "byte"}.get(kind.partition("_")[0], "item")
            length = len(detail["input"]) if isinstance(detail["input"], Sized) else "more"
            return f"must have at {bound} {plural(limit, unit)}, but has {length}"
    is_secret = any(_SECRET_KEY.search(str(name)) for name in detail["loc"])
    given = "" if is_secret else f", but is {_format_value(detail['input'])}"
    return f"must be {_describe_allowed(kind, context)}{given}"


def _describe_allowed(kind: str, context: dict[str, Any]) -> str:
    """Describe the values that a field accepts, given the type and the context of a pydantic error."""
    for name, words in _BOUND_DESCRIPTIONS.items():
        if name in context:
            return f"{words} {str(context[name]).removesuffix('.0')}"
    if "expected" in context:
        return str(context["expected"])
    if pattern := context.get("pattern"):
        if choices := re.fullmatch(r"\^\(([\w|]+)\)\$", pattern):
            return f"one of {choices[1].replace('|', ', ')}"
        return _PATTERN_DESCRIPTIONS.get(pattern, f"a string that matches {pattern}")
    if kind == "string_unicode":
        return "valid Unicode text"
    if kind == "bytes_invalid_encoding":
        return f"encoded as {context['encoding']}"
    if kind == "is_instance_of":
        return "a path" if "Path" in context["class"] else f"a {context['class']}"
    return _TYPE_DESCRIPTIONS.get(kind.partition("_")[0], "a valid value")


def _format_value(value: object) -> str:
    """Format a value for a message. Truncate long values and omit the items of containers, which may hold secrets."""
    if value is None or isinstance(value, bool):
        return {None: "null", True: "true", False: "false"}[value]
    if isinstance(value, (str, bytes)):
        return repr(value[:_VALUE_CHARS_MAX]) + "..." * (len(value) > _VALUE_CHARS_MAX)
    if isinstance(value, int) and abs(value) >= 10**_VALUE_CHARS_MAX:
        return f"a number with more than {_VALUE_CHARS_MAX} digits"
    if isinstance(value, (int, float)):
        return str(value)
    return "a list" if isinstance(value, (list, tuple, set)) else "an object"


def _suggest_field(name: str, model: type[BaseModel] | None) -> str:
    """Return a hint that names the field that was probably meant, or else all fields of ``model``."""
    if model is None or model is BaseModel:
        return ""
    known = [field.alias or name for name, field in model.model_fields.items()]
    near = get_close_matches(name.lower(), known, n=1)
    return f"; did you mean {near[0]}?" if near else f"; valid fields: {', '.join(known)}"


def _nested_model(model: type[BaseModel], location: tuple[int | str, ...]) -> type[BaseModel] | None:
    """Return the model of the field at ``location`` inside ``model``, or None if the field can have several models."""
    for name in location:
        if isinstance(name, str):
            field = model.model_fields.get(name)
            models = _models_in_annotation(field.annotation) if field is not None else []
            if len(models) != 1:
                return None
            model = models[0]
    return model


def _models_in_annotation(annotation: Any) -> list[type[BaseModel]]:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return [annotation]
    return [model for each in get_args(annotation) for model in _models_in_annotation(each)]
