"""``raftfs csi``: the programs of the CSI driver, which the Helm chart runs, and a list of its volumes."""

import importlib.util
import os
import sys
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from raftfs import limits
from raftfs.common import amounts
from raftfs.errors import ConfigError
from raftfs.interfaces.csi.volumes import ROOT_DEFAULT
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option, size_parser
from raftfs_cli.commands.servers.node_and_frontend import LogFormat
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.interfaces.csi.kubernetes import Kubernetes
lazy from raftfs.interfaces.csi.node.mounter import Mounter
lazy from raftfs.interfaces.csi.node.plugin import NodePlugin
lazy from raftfs.interfaces.csi.node.volume_limits import NodeLimits, VolumeLimits
lazy from raftfs.interfaces.csi.provision_loop import ProvisionLoop
lazy from raftfs.interfaces.csi.provisioner import Provisioner
lazy from raftfs.interfaces.csi.volume_store import VolumeStore
lazy from raftfs.interfaces.mount.kernel.device import find_fusermount
lazy from raftfs_cli.process import termination
lazy from raftfs_cli.process.serving import serve, set_up_logging

CSI_MEMORY_BYTES_MIN: Final = 8 * limits.MOUNT_BUFFER_BYTES_MIN
PROVISION_REQUEST_S: Final = 10.0  # the provisioner reports the store as unavailable after this long

DriverName = Annotated[str, typer.Option(metavar="NAME", help="Name of the CSIDriver object.")]
Root = Annotated[
    str,
    typer.Option(
        metavar="PATH",
        help="Directory of the store that contains the volumes.",
        callback=store_paths.require_plain_paths,
    ),
]
StateDirectory = Annotated[
    Path, typer.Option(metavar="DIR", help="Directory on a tmpfs that the plugin and the mounter share.")
]
_KUBELET_DIR: Final = Path("/var/lib/kubelet")

app = typer.Typer(help="Run the CSI driver, which provides ReadWriteMany volumes in Kubernetes.")


def _size_option(description: str, minimum: int = 0) -> Any:
    return typer.Option(metavar="SIZE", parser=size_parser(minimum), help=description)


MaxVolumes = Annotated[int, typer.Option(metavar="N", min=0, help="Most volumes in use on the node; 0 is no limit.")]
MemorySize = Annotated[int, _size_option("Memory of each volume's mount.", CSI_MEMORY_BYTES_MIN)]
TempSize = Annotated[int, _size_option("Disk space for each volume's deleted files that are still open.")]
UnsavedSize = Annotated[int, _size_option("Disk space for each volume's unsaved files.")]
UnsavedTotalSize = Annotated[int, _size_option("Disk space for the unsaved files of all volumes.")]
UnsavedExpiry = Annotated[str, typer.Option(metavar="DURATION", help="How long copies of rejected writes are kept.")]
_UNSAVED_EXPIRY: Final = amounts.format_duration(int(limits.CSI_UNSAVED_EXPIRY_S_DEFAULT))


def require_extra() -> None:
    if not all(map(importlib.util.find_spec, ("grpclib", "google", "google.protobuf"))):
        raise ConfigError("the CSI node plugin requires grpclib and protobuf: pip install 'raftfs[csi]'")


@app.command()
@connection.with_connection_options
def provision(
    driver_name: DriverName,
    secret_namespace: Annotated[str, typer.Option(metavar="NAME", help="Namespace for the Secrets of volumes.")],
    root: Root = ROOT_DEFAULT,
    log_format: LogFormat = "plain",
) -> None:
    """Create, expand and delete volumes as their claims request, until SIGTERM or SIGINT.

    It runs in a Kubernetes pod, and needs a token with the admin role for the root directory. You can run several.
    """

    async def run() -> None:
        options = connection.client_kwargs()
        options.setdefault("deadline_s", PROVISION_REQUEST_S)
        async with Kubernetes.in_cluster() as kubernetes, AsyncClient(**options) as client:
            await ProvisionLoop(Provisioner(kubernetes, VolumeStore(client, root), driver_name, secret_namespace)).run()

    set_up_logging("INFO", log_format, "provisioner")
    termination.run_cancelling_on_signal(run())


@app.command()
@connection.with_connection_options
def node(
    driver_name: DriverName,
    node_name: Annotated[str, typer.Option(metavar="NAME", help="Name of the Kubernetes node.")],
    state_dir: StateDirectory,
    kubelet_dir: Annotated[Path, typer.Option(metavar="DIR", help="The kubelet's root directory.")] = _KUBELET_DIR,
    root: Root = ROOT_DEFAULT,
    max_volumes: MaxVolumes = 0,
    memory: MemorySize = limits.CSI_MEMORY_BYTES_DEFAULT,
    temp_size: TempSize = limits.CSI_TEMP_BYTES_DEFAULT,
    unsaved_size: UnsavedSize = limits.CSI_UNSAVED_BYTES_DEFAULT,
    unsaved_total_size: UnsavedTotalSize = limits.CSI_UNSAVED_TOTAL_BYTES_DEFAULT,
    unsaved_expiry: UnsavedExpiry = _UNSAVED_EXPIRY,
    log_format: LogFormat = "plain",
) -> None:
    """Serve the kubelet's requests to attach volumes to pods, until SIGTERM or SIGINT.

    It needs `raftfs csi mounter` on the same node, and can be restarted without affecting pods.
    """
    require_extra()
    with parsing_option("--unsaved-expiry"):
        expiry_s = amounts.parse_duration(unsaved_expiry)
    volume_limits = VolumeLimits(memory, temp_size, unsaved_size, unsaved_total_size)
    set_up_logging("INFO", log_format, "plugin")
    plugin = NodePlugin(
        driver_name,
        node_name,
        state_directory=state_dir,
        kubelet_directory=kubelet_dir,
        root=root,
        connection=AsyncClient(**connection.client_kwargs()).options,
        kubernetes=Kubernetes.in_cluster() if "KUBERNETES_SERVICE_HOST" in os.environ else None,
        node_limits=NodeLimits(volume_limits, max_volumes, expiry_s),
    )
    serve(plugin, NodePlugin.run, exit_with_stdin=False)


@app.command()
@connection.with_connection_options
def mounter(state_dir: StateDirectory, log_format: LogFormat = "plain") -> None:
    """Run a mount for each volume that `raftfs csi node` has staged, until SIGTERM or SIGINT.

    The mounts end with it, and the pods that use them are then evicted.
    """
    find_fusermount()
    set_up_logging("INFO", log_format, "mounter")
    command = [sys.executable, "-P", "-m", "raftfs_cli", "mount", "--log-format", log_format]
    options = AsyncClient(**connection.client_kwargs()).options
    serve(Mounter(state_dir, command, options), Mounter.run, exit_with_stdin=False)


@app.command()
@connection.with_client_options
def volumes(
    namespace: Annotated[str | None, typer.Argument(help="List only the volumes of this namespace.")] = None,
    root: Root = ROOT_DEFAULT,
) -> None:
    """List the volumes with their claims, including deleted ones that can still be restored."""
    records = connection.run_with_client(lambda client: VolumeStore(client, root).records())
    found = [one for one in records if namespace in (None, one.namespace)]
    rows = [
        (
            one.namespace,
            one.claim,
            one.volume_id,
            output.local_time(one.created_ms),
            output.format_local_time_or_dash(one.deleted_ms or 0),
        )
        for one in found
    ]
    table = output.format_table(("NAMESPACE", "CLAIM", "VOLUME", "CREATED", "DELETED"), rows)
    output.result({"volumes": [vars(one) for one in found]}, *table)
