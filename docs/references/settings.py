"""The keys of a configuration file, from the fields of raftfs/config.py."""

import inspect
import json
import re
from collections.abc import Iterator
from typing import Any

import raftfs.config
from docs.references.http import schema_text
from docs.references.markdown import escape, join, table
from docs.references.python import attributes
from raftfs.config import ConfigModel


def render_settings(kind: type[ConfigModel]) -> str:
    """Return a table of the keys, followed by a section for each nested TOML table."""
    schema = kind.model_json_schema()
    sections = (
        join(f"### `{head}`", escape(inspect.getdoc(inner) or ""), _render_keys(schema["$defs"][inner.__name__], inner))
        for head, inner in _nested_tables(schema, schema["$defs"])
    )
    return join(_render_keys(schema, kind), *sections)


def _render_keys(schema: dict[str, Any], kind: type[ConfigModel]) -> str:
    """Return the table of the keys, the required ones first."""
    meanings = {name: words for name, _, words in reversed([*attributes(kind)])}
    rows = [
        (f"`{name}`", escape(meanings[name]), _render_type(field), _render_default(field))
        for name, field in schema["properties"].items()
    ]
    rows.sort(key=lambda row: row[-1] != "required")
    return table(("key", "description", "type", "default"), rows)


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


def _render_type(field: dict[str, Any]) -> str:
    if _model_name(field):
        return "array of tables" if field.get("type") == "array" else "table"
    if re.fullmatch(r"\^\([\w|]+\)\$", field.get("pattern", "")):  # a choice of words, which the description lists
        return "string"
    return schema_text(field).removesuffix(" or null")


def _render_default(field: dict[str, Any]) -> str:
    if "default" not in field:
        return "required"
    value = field["default"]
    if value is None or isinstance(value, dict):
        return ""
    return f"`{value:g}`" if isinstance(value, float) else f"`{json.dumps(value)}`"
