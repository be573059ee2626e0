"""The keys of a configuration file, from the fields of raftfs/config.py."""

import inspect
import json
from collections.abc import Iterator
from typing import Any

import raftfs.config
from docs.references.http import schema_text
from docs.references.markdown import bullets, escape, join
from docs.references.python import attributes
from raftfs.config import ConfigModel


def render_settings(kind: type[ConfigModel]) -> str:
    """Return a list of the keys, followed by a section for each nested TOML table."""
    schema = kind.model_json_schema()
    sections = (
        join(f"### `{head}`", escape(inspect.getdoc(inner) or ""), _render_keys(schema["$defs"][inner.__name__], inner))
        for head, inner in _nested_tables(schema, schema["$defs"])
    )
    return join(_render_keys(schema, kind), *sections)


def _render_keys(schema: dict[str, Any], kind: type[ConfigModel]) -> str:
    """Return the list of the keys, the required ones first."""
    meanings = dict(reversed([*attributes(kind)]))
    fields = sorted(schema["properties"].items(), key=lambda item: "default" in item[1])
    return bullets((f"`{name}` ({_render_notes(field)})", escape(meanings[name])) for name, field in fields)


def _nested_tables(
    schema: dict[str, Any], models: dict[str, Any], prefix: str = ""
) -> Iterator[tuple[str, type[ConfigModel]]]:
    """Yield (TOML header, class) for each key whose value is a table."""
    for name, field in schema["properties"].items():
        if made_of := _model_name(field):
            key = prefix + name
            yield f"[[{key}]]" if field.get("type") == "array" else f"[{key}]", getattr(raftfs.config, made_of)
            yield from _nested_tables(models[made_of], models, f"{key}.")


def _model_name(field: dict[str, Any]) -> str | None:
    for one in (field, field.get("items", {}), *field.get("anyOf", ())):
        if "$ref" in one:
            return str(one["$ref"]).rpartition("/")[2]
    return None


def _render_notes(field: dict[str, Any]) -> str:
    """Return the type of a key, and its default or that it is required."""
    kind = _render_type(field)
    if "default" not in field:
        return f"{kind}; required"
    value = field["default"]
    if value in (None, []) or isinstance(value, dict):
        return kind
    return f"{kind}; default `{value:g}`" if isinstance(value, float) else f"{kind}; default `{json.dumps(value)}`"


def _render_type(field: dict[str, Any]) -> str:
    if _model_name(field):
        return "array of tables" if field.get("type") == "array" else "table"
    if "maximum" not in field:
        return schema_text(field)
    if "minimum" in field:
        return f"{field['type']} from {field['minimum']:,.0f} to {field['maximum']:,.0f}"
    return f"{field['type']} up to {field['maximum']:,.0f}"
