"""The rules of deploy/prometheus/alerts.yml as a table."""

import re
from pathlib import Path

import yaml

from docs.references.markdown import escape, table

RULES = Path(__file__).parents[2] / "deploy" / "prometheus" / "alerts.yml"


def render_alerts() -> str:
    rows = [
        (
            f"`{rule['alert']}`",
            rule["labels"]["severity"],
            _annotation_text(rule, "summary"),
            _annotation_text(rule, "description"),
        )
        for group in yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
        for rule in group["rules"]
    ]
    return table(("alert", "severity", "summary", "description"), rows)


def _annotation_text(rule: dict[str, dict[str, str]], name: str) -> str:
    """Return an annotation of a rule, with an ellipsis where Prometheus inserts a name or a number."""
    return escape(re.sub(r"\{\{.*?\}\}", "…", rule["annotations"].get(name, "")))
