"""The CORS documents of ``raftfs bucket set --cors``: a list of rules, or AWS's ``{"CORSRules": [...]}``."""

from typing import Any, Final

from raftfs.errors import InvalidRequest
from raftfs.models.buckets import CorsRule
from raftfs_cli.provisioning.apply_file import CorsSpec

_KEY_BY_ALIAS: Final = {
    "ID": "id",
    "AllowedOrigins": "origins",
    "AllowedMethods": "methods",
    "AllowedHeaders": "headers",
    "ExposeHeaders": "expose_headers",
    "MaxAgeSeconds": "max_age_s",
    "exposed": "expose_headers",  # as `raftfs bucket show --json` prints it
}


class _NamedCorsSpec(CorsSpec):
    id: str | None = None


def parse_cors_document(document: Any, file: str) -> list[CorsRule]:
    """Return the rules, whose keys may be those of AWS or of apply files. Raises InvalidRequest."""
    rules = document
    if isinstance(document, dict) and document.keys() == {"CORSRules"}:
        rules = document["CORSRules"]
    if not isinstance(rules, list) or not all(isinstance(rule, dict) for rule in rules):
        raise InvalidRequest(f'{file} must contain a list of rules, or {{"CORSRules": [...]}}')
    return [_parse_rule(rule, f"{file}: rule {number}") for number, rule in enumerate(rules, 1)]


def _parse_rule(given: dict[str, Any], where: str) -> CorsRule:
    keys = {}
    for name, value in given.items():
        key = _KEY_BY_ALIAS.get(name, name)
        if key in keys:
            raise InvalidRequest(f"{where}: {name} repeats another key")
        keys[key] = value
    spec = _NamedCorsSpec.from_keys(keys, lambda problem: InvalidRequest(f"{where}: {problem}"))
    return spec.to_rule().model_copy(update={"id": spec.id})
