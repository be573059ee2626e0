"""Generates parts of the documentation from the source and from measurements, to keep them complete and accurate.

Each part lies between the comments ``<!-- made by ...: NAME -->`` and ``<!-- end of NAME -->`` of its page. ``python -m
docs.references`` regenerates the parts, and a test checks that they are up to date. Start reading at ``PARTS``.
"""

import re
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import raftfs.backup
from docs.references import (
    alerts,
    clients,
    commands,
    http,
    limits,
    performance,
    python,
    schema,
    settings,
)
from raftfs.config import FrontendConfig, NodeConfig
from raftfs.server.state.tables import contents, namespace, patches
from raftfs.server.state.version_tables import forgotten, kept_versions, locked_versions, withheld_versions

DOCS = Path(__file__).parents[1]
PARTS: dict[str, Callable[[], str]] = {
    "alerts": alerts.render_alerts,
    "commands": commands.render_commands,
    "node keys": partial(settings.render_settings, NodeConfig),
    "frontend keys": partial(settings.render_settings, FrontendConfig),
    "limits": limits.render_limits,
    **http.parts_with_examples(),
    "common parameters": http.render_common_parameters,
    "headers": http.render_headers,
    "errors of servers": http.render_errors,
    "application routes": partial(http.render_sections, http.APPLICATION_SECTIONS),
    "admin routes": partial(http.render_sections, http.ADMIN_SECTIONS),
    "objects": http.render_objects,
    "overview of clients": clients.render_overview,
    "clients": clients.render_clients,
    "parts of files": partial(python.render_names, "Slice", "Held"),
    "results of clients": partial(
        python.render_names,
        "Transaction",
        "ReadingTransaction",
        "HeldLease",
        "Watch",
        "WatchEvent",
        "ReadableFile",
        "ReadableTextFile",
        "WritableFile",
        "WritableTextFile",
        "ReadWriteFile",
        "Progress",
        "TreeSummary",
        "DiffSummary",
        "SyncSummary",
        "BothSummary",
        "RestoreSummary",
        "Credential",
        "TemporaryKey",
        "UnfinishedUpload",
        "Options",
        "AsyncReader",
        "AsyncTextReader",
        "AsyncWriter",
        "AsyncTextWriter",
        "AsyncLease",
        "AsyncReadingTransaction",
        "AsyncWatch",
    ),
    "objects of the library": python.render_api_objects,
    "other types": python.render_type_aliases,
    "backups": partial(python.render_module, raftfs.backup),
    "servers": partial(python.render_names, "Node", "NodeConfig", "NodeStatus", "LocalCluster", level="##"),
    "errors of the library": python.render_errors,
    "invariants of the tree": partial(schema.render_invariants, namespace),
    "invariants of contents": partial(schema.render_invariants, contents, patches),
    "invariants of kept versions": partial(schema.render_invariants, kept_versions),
    "invariants of locked versions": partial(schema.render_invariants, locked_versions),
    "invariants of hidden versions": partial(schema.render_invariants, withheld_versions, forgotten),
    **{f"{name} results": partial(performance.render_set, name) for name in performance.PUBLISHED_SETS},
    "summary of results": performance.render_summary,
    "lost workloads": performance.render_losses,
    "busiest processes": performance.render_busiest,
    "upload ceiling": performance.render_upload_ceiling,
    "costs of many files": performance.render_costs_of_many_files,
    "headline results": performance.render_headline,
    "benchmark machine": performance.render_machine,
    "machines at scale": performance.render_machines_at_scale,
}
_PART = re.compile(r"(<!-- made by [^:]+: (?P<name>[a-z0-9_ ]+) -->\n).*?(<!-- end of (?P=name) -->)", re.DOTALL)


def generated_pages() -> Iterator[tuple[Path, str, str]]:
    """Yield (path, current text, regenerated text) for each page with generated parts, and each generated file."""
    for path in [DOCS.parent / "README.md", *sorted(DOCS.rglob("*.md"))]:
        text = path.read_text(encoding="utf-8")
        if _PART.search(text):
            yield path, text, regenerate(text)
    for path, new in performance.charts():
        yield path, path.read_text(encoding="utf-8") if path.exists() else "", new


def regenerate(text: str) -> str:
    return _PART.sub(lambda found: f"{found[1]}\n{PARTS[found['name']]()}\n\n{found[3]}", text)
