"""Attaches a target to a source: creates its marker, verifies it before each run, and changes the paths or source."""

import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence

from raftfs.client import AsyncClient
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.retry_loop import run_with_lease
from raftfs.copying.replication.source_check import OriginCheck, verify_source
from raftfs.copying.replication.target import read_status
from raftfs.models.replication import Lag, Marker

log = logging.getLogger(__name__)


class Enrollment(ABC):
    """The replication state of one target, as of the last ``reload`` or write. Each kind of target has a subclass.

    - ``cluster``: the target, if it is a cluster.
    - ``name``: its cluster ID or URL, which other targets can have too.
    """

    def __init__(self, source: AsyncClient, cluster: AsyncClient | None, name: str, roots: Sequence[str]) -> None:
        self._source = source
        self._roots = list(roots)
        self.cluster = cluster
        self.name = name
        self.request = advice.FollowArgs.from_clients(source, cluster or name, roots)

    @property
    @abstractmethod
    def marker(self) -> Marker | None:
        """The marker, or None if there is none yet."""

    @property
    @abstractmethod
    def identity(self) -> str | None:
        """A random value that distinguishes the target from others with its name."""

    @property
    @abstractmethod
    def lease(self) -> tuple[AsyncClient, str]:
        """The cluster and the name of the lease that the active replicator holds."""

    @abstractmethod
    async def reload(self) -> None: ...

    @abstractmethod
    def add_omissions(self, lag: Lag) -> None:
        """Add to a measured lag what the target lacks although its marker has passed it."""

    @abstractmethod
    async def may_start_again(self) -> bool:
        """Return True if a promoted target is now given other paths or another source, and has no files to lose."""

    @abstractmethod
    async def reseed(self) -> None:
        """Restart replication from this source, whatever the target replicated before."""

    @abstractmethod
    async def _create_marker(self) -> None: ...

    @abstractmethod
    async def _save_marker(self, marker: Marker) -> None: ...

    @abstractmethod
    async def _change_paths(self, marker: Marker, added: list[str]) -> None:
        """Replace the paths of the verified ``marker``, unless the target has files at the ``added`` ones."""

    @abstractmethod
    async def _validate_source(self) -> None:
        """Raise Conflict if the source can have no such target."""

    @abstractmethod
    def _origin_check(self, marker: Marker) -> OriginCheck | None: ...

    @property
    def is_promoted(self) -> bool:
        return self.marker is not None and self.marker.is_promoted

    @property
    def has_changed_since_promotion(self) -> bool:
        return False

    @property
    def needs_identity(self) -> bool:
        """True if ``create_or_verify_marker`` will change the ``identity``, and thus the ``lease``."""
        return False

    async def run_exclusively(self, work: Callable[[], Awaitable[None]]) -> None:
        """Take the lease from any other replicator, reload the marker that it has left, and run ``work``."""

        async def reload_and_work(_: object) -> None:
            await self.reload()
            await work()

        await run_with_lease(*self.lease, reload_and_work, seize=True)

    async def create_or_verify_marker(self, *, accepts_loss: bool = False) -> None:
        """Create the marker of a new target, or complete one from an older release. Raises Conflict if the target must
        not be changed, and the errors of ``verify_source``."""
        await self._validate_source()
        if self.marker is None:
            await self._create_marker()
            await self._warn_of_missing_roots()
        marker = await self.verify(accepts_loss=accepts_loss)
        if marker != self.marker:
            await self._save_marker(marker)

    async def verify(self, *, accepts_loss: bool = False, any_paths: bool = False) -> Marker:
        """Verify the existing marker without writing anything, and return it with missing fields filled in."""
        assert self.marker is not None
        origin_check = self._origin_check(self.marker)
        marker = await verify_source(self._source, self.marker, self.request, origin_check, accepts_loss=accepts_loss)
        if marker.paths != self._roots and not any_paths:
            raise advice.paths_mismatch_error(self.request, marker)
        return marker

    async def change_replicated_paths(self) -> None:
        """Replicate ``roots`` from now on. Files at dropped paths remain. Added paths get an initial copy."""
        if self.marker is None or self.marker.paths == self._roots:
            return
        await self._validate_source()
        marker = await self.verify(any_paths=True)
        await self._change_paths(marker, [root for root in self._roots if not is_replicated(root, marker.paths)])
        log.info("the target now replicates %s instead of %s", ", ".join(self._roots), ", ".join(marker.paths))
        await self._warn_of_missing_roots()

    def _with_new_paths(self, marker: Marker, *, must_compare: bool) -> Marker:
        """A comparison of the trees takes the form of an initial copy, at the revision that the target has reached."""
        changed = marker.model_copy(update={"paths": self._roots})
        if must_compare and marker.revision is not None:
            changed.goal = marker.revision
            changed.revision = None
            changed.time_ms = None
        if must_compare:
            changed.version_cursor = None
        return changed

    async def _initial_marker(self) -> Marker:
        source = await read_status(self._source)
        theirs = source.marker
        turn = theirs.turn if theirs is not None and theirs.source == self.name else 0
        return Marker(source=source.cluster_id, source_identity=source.identity, paths=self._roots, turn=turn + 1)

    async def _warn_of_missing_roots(self) -> None:
        for root in self._roots:
            if not await self._source.exists(root):
                log.warning("%s does not exist at the source; if that is a typo, correct it with --change-paths", root)
