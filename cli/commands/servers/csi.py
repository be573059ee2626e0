"""``raftfs csi``: the two programs of the CSI driver, which the Helm chart runs."""

from __future__ import annotations

import importlib.util
from typing import Annotated

import typer

from raftfs.errors import ConfigError

DriverName = Annotated[str, typer.Option(metavar="NAME", help="Name of the CSIDriver object.")]
Root = Annotated[str, typer.Option(metavar="PATH", help="Directory of the store that contains the volumes.")]

app = typer.Typer(help="Run the CSI driver, which provides ReadWriteMany volumes in Kubernetes.")


def require_extra() -> None:
    if importlib.util.find_spec("grpclib") is None:
        raise ConfigError("the CSI node plugin requires grpclib: pip install 'raftfs[csi]'")
