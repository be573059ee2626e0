"""The benchmark sets. Each module has a function ``measure(run)`` that records its samples in the ``Run``."""

from typing import Final

TIME_SHARES: Final = {
    "s3": 44,
    "library": 24,
    "programs": 20,
    "etcd": 6,
    "failover": 6,
    "mount": 40,
    "growth": 20,
    "memory": 10,
    "network": 30,
    "lifecycle": 10,
    "recovery": 20,
    "scale": 100,
    "slow_clients": 20,
    "overload": 100,
    "keys": 10,
    "data_sets": 30,
    "disks": 40,
    "release": 50,
    "survey": 40,
    "s3_clients": 22,
    "s3_clients_tls": 24,
}
"""All sets, each with its relative share of ``--time-limit``."""

DEFAULT: Final = (
    "s3_clients",
    "s3_clients_tls",
    "s3",
    "library",
    "programs",
    "data_sets",
    "etcd",
    "failover",
    "mount",
    "memory",
    "network",
)
"""The sets of ``docs/performance.md``, which are published from one run."""
