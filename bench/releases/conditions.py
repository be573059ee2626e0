"""The rows of the comparison: which workloads run under which condition. The first node leads."""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from tests.fault_injection.slow_disk import CLOUD_VOLUME, FAST, HARD_DISK, DiskModel

ROUND_TRIP_MS: Final = 20


class Network(Enum):
    LOOPBACK = auto()
    DELAYED = auto()
    """The client, the gateway and the frontend are on the leader's machine, so only members are distant."""
    SEPARATE_MACHINES = auto()
    """The gateway and the frontend are on a follower's machine, and the client has its own."""


@dataclass(frozen=True)
class Row:
    workload: str
    """A name in ``workloads.BY_NAME``."""
    after_reboot: bool = False
    """Restart the nodes on modelled disks before each turn, which empties their own caches too."""
    rolling_restart: tuple[int, ...] = ()
    """The nodes that restart one after the other during each turn."""


@dataclass(frozen=True)
class Condition:
    name: str
    rows: tuple[Row, ...]
    network: Network = Network.LOOPBACK
    cold_nodes: tuple[int, ...] = ()
    """The nodes with a modelled ``disk``, whose page cache is emptied before each turn."""
    disk: DiskModel = FAST
    background: tuple[str, ...] = ()
    """Workloads that run during each turn. Only their errors count."""
    slowest_floor_s: float = 0.25


def _rows(*workloads: str) -> tuple[Row, ...]:
    return tuple(map(Row, workloads))


_COLD_ROWS: Final = (
    *_rows("small puts", "small gets", "uncached large gets"),
    Row("scattered bulk deletes", after_reboot=True),
)

CONDITIONS: Final = (
    Condition(
        "fast",
        _rows(
            "small puts",
            "small gets",
            "large puts",
            "large gets",
            "concurrent transactions",
            "concurrent bulk deletes",
            "directory renames",
            "large multipart uploads",
            "frontend downloads",
            "gateway downloads",
        ),
    ),
    Condition(
        "delay",
        _rows("small puts", "small gets", "large puts", "concurrent transactions", "concurrent bulk deletes"),
        network=Network.DELAYED,
    ),
    Condition(
        "slow-follower",
        _rows("directory renames", "small multipart uploads", "transactions"),
        cold_nodes=(2,),
        disk=HARD_DISK,
        background=("overwrites",),
    ),
    Condition("cloud-volumes", _COLD_ROWS, cold_nodes=(0, 1, 2), disk=CLOUD_VOLUME),
    Condition("hard-disks", _COLD_ROWS, cold_nodes=(0, 1, 2), disk=HARD_DISK, slowest_floor_s=0.5),
    Condition(
        "second-tenant",
        _rows("transactions", "small puts"),
        background=("neighbor's writes", "neighbor's denied transactions"),
    ),
    Condition(
        "rolling-restart",
        (
            # No release lets a frontend's download survive the leader's restart, and that error would hide a new one.
            Row("slow frontend and gateway downloads", rolling_restart=(1, 2)),
            Row("transactions", rolling_restart=(1, 2, 0)),
        ),
        network=Network.SEPARATE_MACHINES,
        slowest_floor_s=2.0,
    ),
)
