"""Commands that set, apply and pause lifecycle rules."""

from raftfs.server.state.command_properties import BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.commands.files import SourceFile
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals


@declare(Weight.LIGHT, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=5)
class SetLifecycle(BaseCommand, frozen=True, tag="SetLifecycle"):
    """Replace a directory's lifecycle rules. ``if_version``: the expected version of the present ones; 0 for none."""

    path: str
    rules: list[LifecycleRule]
    if_version: int | None = None


@declare(Weight.HEAVY, Space.NONE, Changes.VERSIONS, Standby.ACCEPTS, since=5)
class Expire(BaseCommand, frozen=True, tag="Expire"):
    """Apply the lifecycle rules of ``path``, if they still have this ``version``, to some ``files`` and to the
    noncurrent versions in some paths' ``histories``. Whatever is not due is skipped. ``totals`` ends the pass.

    The result's ``operations`` are the deleted versions and files, and ``pruned`` counts the finished ``histories``.
    """

    path: str
    version: int
    files: list[SourceFile] = []
    histories: list[str] = []
    totals: PassTotals | None = None

    def changed_histories(self) -> tuple[str, ...]:
        return tuple(self.histories)


@declare(Weight.LIGHT, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=6)
class PauseLifecycle(BaseCommand, frozen=True, tag="PauseLifecycle"):
    """Pause or resume the lifecycle rules of a directory. Paused rules stay so when they are changed."""

    path: str
    is_paused: bool
