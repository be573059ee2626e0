"""Reports the paths in the store that a command had to leave out."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftfs.client.api.omissions import Omissions
from raftfs_cli.terminal import output
lazy from raftfs.client.api.batched_changes import DeferredErrors


@contextmanager
def reporting_omissions() -> Iterator[Omissions]:
    """Print the error of each path as it is added. If there were any, fail once the block has printed its results."""
    omissions = Omissions(lambda _, error: output.report_error(error))
    yield omissions
    omissions.raise_if_any()


@contextmanager
def reporting_deferred_errors() -> Iterator[DeferredErrors]:
    """Print the deferred errors after the block. The last one is raised instead, unless the block has its own."""
    deferred = DeferredErrors()
    try:
        yield deferred
        if deferred.errors:
            raise deferred.errors.pop()
    finally:
        for error in deferred.errors:
            output.report_error(error)
