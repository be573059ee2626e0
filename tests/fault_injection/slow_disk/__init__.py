"""A real file system on a block device that delays and counts requests, for tests, the nemesis and benchmarks.

The device is a loop device whose backing file a FUSE process serves, so the kernel's page cache, journal and I/O
scheduler all take part. It needs Linux and root. Start reading at ``disk``; ``model`` decides how long a request takes.
"""

from tests.fault_injection.slow_disk.disk import SlowDisk, SlowDiskError
from tests.fault_injection.slow_disk.model import CLOUD_VOLUME, FAST, HARD_DISK, TEN_MB_PER_S, Counters, DiskModel

__all__ = ["CLOUD_VOLUME", "FAST", "HARD_DISK", "TEN_MB_PER_S", "Counters", "DiskModel", "SlowDisk", "SlowDiskError"]
