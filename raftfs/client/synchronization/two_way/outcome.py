"""Reports what a run has done, and what it could not do."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from raftfs.client.api import transfer
from raftfs.client.api.transfer import BothSummary
from raftfs.client.synchronization.two_way.context import is_disk_full
from raftfs.client.synchronization.two_way.plan import TwoWaySyncPlan
from raftfs.common.wording import plural
from raftfs.errors import RaftfsError

_NAMES_SHOWN_MAX: Final = 10


def summarize(plan: TwoWaySyncPlan, trash: Iterable[Path], *, has_diverged: bool) -> BothSummary:
    here = plan.here
    there = plan.there
    size = sum(plan.local.sizes[name] for name in there.arrived.difference(there.moved.values()))
    size += sum(plan.remote_files[name].size for name in here.arrived.difference(here.moved.values()))
    changed = {name for name, error in _failures(plan).items() if error is None}
    return BothSummary(
        sent=sorted(there.arrived),
        fetched=sorted(here.arrived),
        removed_here=sorted(here.removed),
        removed_there=sorted(there.removed),
        renamed=dict(sorted(plan.rename_local.items())),
        late=sorted(plan.deferred | changed),
        unchanged=plan.unchanged,
        size=size,
        renamed_there=dict(sorted(plan.rename_remote.items())),
        behind_links=sorted(plan.blocked_by_links),
        diverged=has_diverged,
        trash=sorted(map(str, trash)),
        moved_here=dict(sorted(here.moved.items())),
        moved_there=dict(sorted(there.moved.items())),
        kept=_kept(plan),
    )


def summarize_dry_run(plan: TwoWaySyncPlan) -> BothSummary:
    plan.here.assume_success()
    plan.there.assume_success()
    done = summarize(plan, (), has_diverged=plan.record.is_merging)
    return replace(
        done,
        sent=sorted(plan.rename_local.get(name, name) for name in done.sent),
        fetched=sorted(plan.rename_remote.get(name, name) for name in done.fetched),
        moved_here={old: plan.rename_remote.get(new, new) for old, new in done.moved_here.items()},
        moved_there={old: plan.rename_local.get(new, new) for old, new in done.moved_there.items()},
    )


def report_failures(plan: TwoWaySyncPlan, on_error: transfer.OnError) -> None:
    """Pass the errors of local files to ``on_error``. Then raise the first error of the store, if there is one."""
    rejected: dict[str, RaftfsError] = {}
    for name, error in sorted(_failures(plan).items()):
        if isinstance(error, RaftfsError) and not transfer.is_local_file_error(error):
            rejected[name] = error
        elif error is not None:
            path = plan.local.path / name
            on_error(path, _naming_the_file(error, path))
    if not rejected:
        return
    first = next(iter(rejected.values()))
    shown = ", ".join([*rejected][:_NAMES_SHOWN_MAX]) + ", ..." * (len(rejected) > _NAMES_SHOWN_MAX)
    detail = f"{plural(len(rejected), 'path')} could not be synced ({shown})"
    if kept := _kept(plan):
        detail += f", and {plural(len(kept), 'deletion')} must wait until that is fixed or excluded"
    first.detail = f"{detail}: {first.detail}"
    raise first


def _naming_the_file(error: Exception, path: Path) -> Exception:
    """Replace the name of a temporary file, and say what helps against a full disk."""
    if isinstance(error, OSError) and not isinstance(error, RaftfsError):
        error.filename = str(path)
        if is_disk_full(error):
            error.strerror = f"{error.strerror}; --trash-days 0 empties the trash and deletes without it"
    return error


def _failures(plan: TwoWaySyncPlan) -> dict[str, Exception | None]:
    return plan.errors | plan.here.missed | plan.there.missed


def _kept(plan: TwoWaySyncPlan) -> list[str]:
    return sorted(plan.remove_local | plan.remove_remote | plan.uploads | plan.downloads)
