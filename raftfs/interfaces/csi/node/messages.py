"""The messages of CSI v1 and of the kubelet's plugin registration, with only the fields that the plugin uses."""

from dataclasses import dataclass, field
from typing import Annotated, Final

STAGE_UNSTAGE_VOLUME, GET_VOLUME_STATS, VOLUME_CONDITION = 1, 2, 4  # node capabilities
BYTES, INODES = 1, 2  # units of usage
READER_ONLY_MODES: Final = (2, 3)  # access modes: on a single node, and on many
WRITER_MODES: Final = (1, 4, 5, 6, 7)  # all other access modes of CSI v1


@dataclass
class Empty:
    pass


@dataclass
class RegistrationInfo:
    type: Annotated[str, 1] = ""
    name: Annotated[str, 2] = ""
    endpoint: Annotated[str, 3] = ""
    supported_versions: Annotated[list[str], 4] = field(default_factory=list)


@dataclass
class RegistrationStatus:
    registered: Annotated[bool, 1] = False
    error: Annotated[str, 2] = ""


@dataclass
class PluginInfo:
    name: Annotated[str, 1] = ""
    vendor_version: Annotated[str, 2] = ""


@dataclass
class NodeInfo:
    node_id: Annotated[str, 1] = ""
    max_volumes: Annotated[int, 2] = 0


@dataclass
class Choice:
    """Any message whose only field is an enumeration."""

    value: Annotated[int, 1] = 0


@dataclass
class NodeCapability:
    rpc: Annotated[Choice | None, 1] = None


@dataclass
class NodeCapabilities:
    capabilities: Annotated[list[NodeCapability], 1] = field(default_factory=list)


@dataclass
class MountAccess:
    mount_flags: Annotated[list[str], 2] = field(default_factory=list)


@dataclass
class VolumeCapability:
    mount: Annotated[MountAccess | None, 2] = None
    access_mode: Annotated[Choice | None, 3] = None


@dataclass
class StageRequest:
    volume_id: Annotated[str, 1] = ""
    staging_path: Annotated[str, 3] = ""
    capability: Annotated[VolumeCapability | None, 4] = None
    secrets: Annotated[dict[str, str], 5] = field(default_factory=dict, repr=False)
    context: Annotated[dict[str, str], 6] = field(default_factory=dict)


@dataclass
class PublishRequest:
    volume_id: Annotated[str, 1] = ""
    staging_path: Annotated[str, 3] = ""
    target_path: Annotated[str, 4] = ""
    capability: Annotated[VolumeCapability | None, 5] = None
    read_only: Annotated[bool, 6] = False
    context: Annotated[dict[str, str], 8] = field(default_factory=dict)


@dataclass
class VolumeAtPath:
    """The request of NodeUnstageVolume, NodeUnpublishVolume and NodeGetVolumeStats."""

    volume_id: Annotated[str, 1] = ""
    path: Annotated[str, 2] = ""


@dataclass
class Usage:
    available: Annotated[int, 1] = 0
    total: Annotated[int, 2] = 0
    used: Annotated[int, 3] = 0
    unit: Annotated[int, 4] = 0


@dataclass
class Condition:
    abnormal: Annotated[bool, 1] = False
    message: Annotated[str, 2] = ""


@dataclass
class VolumeStats:
    usage: Annotated[list[Usage], 1] = field(default_factory=list)
    condition: Annotated[Condition | None, 2] = None
