"""The rules of deploy/prometheus/alerts.yml as a table."""

from __future__ import annotations

import re
from pathlib import Path

import yaml

from docs.references.markdown import table, text

RULES = Path(__file__).parents[2] / "deploy" / "prometheus" / "alerts.yml"


def alerts() -> str:
    rows = [
        (f"`{rule['alert']}`", rule["labels"]["severity"], _words(rule, "summary"), _words(rule, "description"))
        for group in yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
        for rule in group["rules"]
    ]
    return table(("alert", "severity", "summary", "description"), rows)


def _words(rule: dict[str, dict[str, str]], name: str) -> str:
    """Return an annotation of a rule, with an ellipsis where Prometheus inserts a name or a number."""
    return text(re.sub(r"\{\{.*?\}\}", "…", rule["annotations"].get(name, "")))
