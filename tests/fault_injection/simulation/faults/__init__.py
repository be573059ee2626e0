"""The faults that the simulator injects: random network, process, disk and clock faults (``schedule``), lost chunks,
disk rollbacks and connections from non-members. ``full_disks`` and ``eviction_schedules`` are scripted scenarios that
run after the random faults. Start reading at ``schedule``."""
