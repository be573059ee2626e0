"""Shared options and helpers of the commands for tokens, personal keys, users and bindings."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftfs.common.amounts import accept_minutes, parse_duration
from raftfs.common.disk.private_files import open_private
from raftfs.common.wording import plural
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import output
lazy from raftfs.models import ShareEntry, TokenEntry, Whoami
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


def public_shares_among(shares: Iterable[ShareEntry]) -> list[ShareEntry]:
    return [one for one in shares if one.type == "public"]


def report_public_shares(creator: str, shares: Sequence[ShareEntry]) -> None:
    """List the public shares and bucket policies that outlast a credential."""
    if not shares or output.is_json_mode():
        return
    output.say(f"raftfs: still public: {plural(len(shares), 'share')} created by {creator}")
    rows = [(f"  {one.name}", "bucket policy" if one.policy else "public share", one.path) for one in shares]
    for line in output.align_columns(rows):
        output.say(line)
    output.say("raftfs: revoke one with `raftfs share delete NAME`")


def parse_expiry(text: str | None) -> float | None:
    if text is None:
        return None
    with parsing_option("--expires"):
        return parse_duration(text, on_bare_m=accept_minutes)  # an early expiry ends access, and loses nothing


def grants_text(principal: TokenEntry | Whoami | Binding) -> str:
    return " ".join(f"{grant.role}:{grant.prefix}" for grant in principal.grants) or "cluster status only"
