"""Reports the paths in the store that a command had to leave out."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftfs.client.api.omissions import Omissions
from raftfs_cli.terminal import output


@contextmanager
def reporting_omissions() -> Iterator[Omissions]:
    """Print the error of each path as it is added. If there were any, fail once the block has printed its results."""
    omissions = Omissions(lambda _, error: output.report_error(error))
    yield omissions
    omissions.raise_if_any()
