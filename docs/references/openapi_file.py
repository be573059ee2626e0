"""A Sphinx extension that writes the OpenAPI document beside the HTTP reference, which links to it."""

import json
from pathlib import Path
from typing import Any

from raftfs.server.api.openapi import document


def setup(app: Any) -> dict[str, bool]:
    app.connect("build-finished", _write_document)
    return {"parallel_read_safe": True}


def _write_document(app: Any, error: Exception | None) -> None:
    if error is None:
        path = Path(app.outdir) / "reference" / "openapi.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(document(), indent=1), encoding="utf-8")
