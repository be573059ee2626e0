"""The rules of deploy/prometheus/alerts.yml as a list for each severity."""

import re
from pathlib import Path

import yaml

from docs.references.markdown import bullets, escape, join

RULES = Path(__file__).parents[2] / "deploy" / "prometheus" / "alerts.yml"


def render_alerts() -> str:
    groups = yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
    items_by_severity: dict[str, list[tuple[str, str]]] = {"critical": [], "warning": []}
    for rule in (rule for group in groups for rule in group["rules"]):
        words = f"{_annotation_text(rule, 'summary')}. {_annotation_text(rule, 'description')}"
        items_by_severity[rule["labels"]["severity"]].append((f"`{rule['alert']}`", words))
    return join(*(join(f"## Severity `{name}`", bullets(items)) for name, items in items_by_severity.items()))


def _annotation_text(rule: dict[str, dict[str, str]], name: str) -> str:
    """Return an annotation of a rule, with an ellipsis where Prometheus inserts a name or a number."""
    return escape(re.sub(r"\{\{.*?\}\}", "…", rule["annotations"].get(name, "")))
