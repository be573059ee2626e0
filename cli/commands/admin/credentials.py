"""Shared options and helpers of the commands for tokens, personal keys, users and bindings."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftfs.common.amounts import accept_minutes, parse_duration
from raftfs.common.disk.private_files import open_private
from raftfs_cli.arguments.amounts import parsing_option
lazy from raftfs.models import TokenEntry, Whoami
lazy from raftfs.models.sign_in import Binding


@contextmanager
def reserving_secret_file(file: Path | None) -> Iterator[None]:
    """Create a new private file first, so that no secret is created that cannot be saved. Delete it on an error."""
    with ExitStack() as cleanup:
        if file is not None:
            open_private(file, "xb").close()
            cleanup.callback(file.unlink)
        yield
        cleanup.pop_all()


def parse_expiry(text: str | None) -> float | None:
    if text is None:
        return None
    with parsing_option("--expires"):
        return parse_duration(text, on_bare_m=accept_minutes)  # an early expiry ends access, and loses nothing


def grants_text(principal: TokenEntry | Whoami | Binding) -> str:
    return " ".join(f"{grant.role}:{grant.prefix}" for grant in principal.grants) or "cluster status only"
