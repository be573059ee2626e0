"""Reports the share links that a revocation leaves, until the cluster has the data format in which it ends them.

The revocation itself is applied, because a stolen token must not have to wait for an upgrade.
"""

from collections.abc import Sequence
from typing import Final

from raftfs.common.wording import plural
from raftfs.compatibility.formats import Since
from raftfs.errors import UpgradeUnfinished
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import revocable_shares
from raftfs.server.service.service import Service
from raftfs.server.state import Reader
from raftfs.server.state.access.link_endings import find_links_of_person, find_links_without_credential
from raftfs.server.state.access.tokens import find_token, has_same_permissions, person_account
from raftfs.server.state.commands import Command, Person, Result, RevokePerson, Share, Token, TokenCreate, TokenRevoke

_NAMED_LINKS_MAX: Final = 20


async def write_revocation(service: Service, command: Command, write: WriteOptions) -> Result:
    """Write a command that may revoke or disable credentials. Raises UpgradeUnfinished if links of theirs remain."""
    if _do_links_end(service):
        return await service.proposer.write(command, write)
    await service.proposer.read_barrier_as_leader(write)
    earlier = await service.list_thread.call(lambda reader: reader.run_query(find_links_without_credential))
    key = service.reader.run_query(find_token, name=command.name) if isinstance(command, TokenRevoke) else None
    result = await service.proposer.write(command, write)
    now_ms = service.context.consensus.clocks.time_ms()

    def find_remaining(reader: Reader) -> list[Share]:
        ids = {link.id for link in reader.run_query(find_links_without_credential)} - {link.id for link in earlier}
        if isinstance(command, RevokePerson):
            account = person_account(Person(command.provider, command.subject))
            ids |= {link.id for link in reader.run_query(find_links_of_person, account)}
        if key is not None and key.is_temporary:
            ids |= {link.id for link in revocable_shares(key.parent_name, now_ms, reader) if _may_be_of(key, link)}
        return [link for link in revocable_shares(None, now_ms, reader) if link.id in ids]

    if remaining := await service.list_thread.call(find_remaining):
        raise UpgradeUnfinished(f"the credential no longer works, but {_describe(remaining)}", outcome="applied")
    return result


async def require_replacement_ends_links(service: Service, command: TokenCreate, write: WriteOptions) -> None:
    """Raise UpgradeUnfinished beforehand, because a client discards the new secret after an error."""
    if not command.replace or _do_links_end(service):
        return
    await service.proposer.read_barrier_as_leader(write)
    replaced = service.reader.run_query(find_token, name=command.name)
    if replaced is None or has_same_permissions(replaced, command):
        return
    now_ms = service.context.consensus.clocks.time_ms()
    shares = await service.list_thread.call(lambda reader: revocable_shares(command.name, now_ms, reader))
    if links := [share for share in shares if share.digest is not None]:
        raise UpgradeUnfinished(f"{command.name} was not replaced, because {_describe(links)}", outcome="not_applied")


def _may_be_of(temporary_key: Token, share: Share) -> bool:
    """Format 10 records only the key's parent, but a key's links lie within its lifetime."""
    if share.digest is None or share.expires_at_ms is None or temporary_key.expires_at_ms is None:
        return False
    return temporary_key.created_ms <= share.created_ms and share.expires_at_ms <= temporary_key.expires_at_ms


def _do_links_end(service: Service) -> bool:
    return service.reader.applied_position().format >= Since.LINKS_END_WITH_TOKEN


def _describe(links: Sequence[Share]) -> str:
    names = " ".join(link.name for link in links[:_NAMED_LINKS_MAX])
    if len(links) > _NAMED_LINKS_MAX:
        names += " ..."
    return (
        f"it leaves {plural(len(links), 'share link')} valid while the cluster's data format is below "
        f"{Since.LINKS_END_WITH_TOKEN}. Run `raftfs share delete` for each: {names}"
    )
