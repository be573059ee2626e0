"""The node plugin: one socket in the kubelet's registry directory, which serves both registration and CSI."""

import asyncio
import logging
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Self

from grpclib.server import Server

from raftfs import __version__
from raftfs.client.options import Options
from raftfs.common import paths
from raftfs.errors import ConfigError
from raftfs.interfaces.csi.kubernetes import Kubernetes
from raftfs.interfaces.csi.node import messages
from raftfs.interfaces.csi.node.instance_lock import only_instance
from raftfs.interfaces.csi.node.messages import Empty
from raftfs.interfaces.csi.node.monitor import Monitor
from raftfs.interfaces.csi.node.rpc import Codec, Method, Methods
from raftfs.interfaces.csi.node.service import NodeService
from raftfs.interfaces.csi.node.unsaved_index import UnsavedIndex
from raftfs.interfaces.csi.node.volume_limits import NodeLimits
from raftfs.interfaces.mount.content.unsaved_files import default_unsaved_directory

log = logging.getLogger("raftfs.csi")


class NodePlugin:
    """Serves inside ``async with``. Without ``kubernetes``, it has no ``Monitor``."""

    loading = False

    def __init__(
        self,
        driver_name: str,
        node_name: str,
        *,
        state_directory: Path,
        kubelet_directory: Path,
        root: str,
        connection: Options,
        kubernetes: Kubernetes | None,
        node_limits: NodeLimits,
    ) -> None:
        self._driver_name, self._node_name, self._kubernetes = driver_name, node_name, kubernetes
        self._state_directory = state_directory.resolve()
        self._socket = kubelet_directory / "plugins_registry" / f"{driver_name}.sock"
        self._limits = node_limits
        self._unsaved = UnsavedIndex(default_unsaved_directory())
        self._service = NodeService(
            self._state_directory, kubelet_directory, paths.normalize(root), connection, node_limits, self._unsaved
        )
        self._rejections: asyncio.Queue[str] = asyncio.Queue()

    async def __aenter__(self) -> Self:
        if not self._socket.parent.is_dir():
            raise ConfigError(f"{self._socket.parent} does not exist: --kubelet-dir must be the kubelet's directory")
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(only_instance(self._state_directory, "plugin"))
            if self._kubernetes is not None:
                await stack.enter_async_context(self._kubernetes)
                monitor = Monitor(
                    self._state_directory,
                    self._node_name,
                    self._kubernetes,
                    self._unsaved,
                    self._limits.unsaved_expiry_s,
                )
                stack.callback(asyncio.create_task(monitor.run(), name="csi-monitor").cancel)
            server = Server([Methods(self._methods())], codec=Codec())
            self._socket.unlink(missing_ok=True)  # the kubelet registers a plugin when its socket is created
            await server.start(path=str(self._socket))
            stack.callback(self._socket.unlink, missing_ok=True)
            stack.callback(server.close)
            self._socket.chmod(0o600)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    def describe(self) -> str:
        return f"{self._driver_name} at {self._socket}"

    def reload(self) -> None:
        """Do nothing: certificates are reread for each new connection."""

    async def run(self) -> None:
        """Raise ConfigError if the kubelet rejects the plugin. The restart of the container is the next attempt."""
        log.info("serving %s", self.describe())
        raise ConfigError(f"the kubelet rejected the plugin: {await self._rejections.get()}")

    def _methods(self) -> dict[str, tuple[type, Method]]:
        service = self._service
        registration = messages.RegistrationInfo("CSIPlugin", self._driver_name, str(self._socket), ["1.0.0"])
        offered = (messages.STAGE_UNSTAGE_VOLUME, messages.GET_VOLUME_STATS, messages.VOLUME_CONDITION)
        capabilities = messages.NodeCapabilities([messages.NodeCapability(messages.Choice(one)) for one in offered])
        return {
            "/pluginregistration.Registration/GetInfo": _constant(registration),
            "/pluginregistration.Registration/NotifyRegistrationStatus": (messages.RegistrationStatus, self._notify),
            "/csi.v1.Identity/GetPluginInfo": _constant(messages.PluginInfo(self._driver_name, __version__)),
            "/csi.v1.Identity/GetPluginCapabilities": _constant(Empty()),
            "/csi.v1.Identity/Probe": _constant(Empty()),
            "/csi.v1.Node/NodeGetInfo": _constant(messages.NodeInfo(self._node_name, self._limits.volumes_max)),
            "/csi.v1.Node/NodeGetCapabilities": _constant(capabilities),
            "/csi.v1.Node/NodeStageVolume": (messages.StageRequest, service.stage),
            "/csi.v1.Node/NodeUnstageVolume": (messages.VolumeAtPath, service.unstage),
            "/csi.v1.Node/NodePublishVolume": (messages.PublishRequest, service.publish),
            "/csi.v1.Node/NodeUnpublishVolume": (messages.VolumeAtPath, service.unpublish),
            "/csi.v1.Node/NodeGetVolumeStats": (messages.VolumeAtPath, service.stats),
        }

    async def _notify(self, status: messages.RegistrationStatus) -> Empty:
        if status.registered:
            log.info("registered with the kubelet")
        else:
            self._rejections.put_nowait(status.error)
        return Empty()


def _constant(response: object) -> tuple[type, Method]:
    async def respond(request: Empty) -> object:
        return response

    return Empty, respond
