"""Limits that apply to all workers of a server together."""

from raftfs.common.workers.group import Gauge, current_worker, worker_count


def per_worker(total: int) -> int:
    """Return an equal share of ``total``. This suits limits on many small things, which spread with the connections."""
    return max(1, total // worker_count())


class Budget:
    """A ``total``, such as bytes of memory, whose use each worker publishes in ``gauge``.

    Half of it is reserved for the workers in equal shares, and any of them can use the rest. A large request therefore
    finds much of the total on an idle server, and no worker has to wait for another one to release anything.
    """

    def __init__(self, gauge: Gauge, total: int) -> None:
        self._gauge = gauge
        self.total = total

    @property
    def limit(self) -> int:
        """The amount that this process may use now, including what it already uses."""
        worker = current_worker()
        if worker is None:
            return self.total
        reserved = self.total // (2 * worker.group.count)
        taken = sum(max(used, reserved) for used in worker.peer_values(self._gauge))
        return max(self.total - taken, reserved)

    @property
    def is_used_by_other_workers(self) -> bool:
        worker = current_worker()
        return worker is not None and any(worker.peer_values(self._gauge))

    def report(self, used: int) -> None:
        """Publish the amount that this process uses."""
        worker = current_worker()
        if worker is not None:
            worker.publish(self._gauge, used)
