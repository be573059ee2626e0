"""Records which users and service accounts an import has created, and removes those that the source no longer has.

The record is the key's creator in its lineage (docs/design/security.md). Only an administrator of the whole tree can
set a lineage. It is deleted with the key, and a caller that replaces the key's secret becomes its creator instead.

The routes for users and service accounts check what an import may create, but take no lineage. So a key is created
there with a placeholder, and a second request gives it the source's secret and the record together.
"""

import secrets
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

from raftfs import errors
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.copying.migration.report import DELETED_AT_SOURCE, ImportRun
from raftfs.copying.migration.target_bucket import source_digest
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import import_token
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.configuration import AncestorRecord, TokenRecord

_PLACEHOLDER_RANDOM_BYTES: Final = 20


class ImportedKeys:
    """The cluster's tokens and keys, as of the last ``read``."""

    def __init__(self, run: ImportRun) -> None:
        self._run = run
        self._creator = f"system:import-{source_digest(run)}"
        self._records: dict[str, TokenRecord] = {}

    async def read(self) -> None:
        """Raises Forbidden."""
        omissions = Omissions()
        records = (await read_configuration(self._run.target, omissions, ["tokens"])).tokens
        if records is None or omissions:
            raise errors.Forbidden("reading the cluster's keys requires admin:/")
        self._records = {record.name: record for record in records}

    def secret_of(self, name: str) -> str | None:
        record = self._records.get(name)
        return None if record is None else record.s3_secret

    def is_imported(self, name: str) -> bool:
        """Return True if an import of this source has created the key, and nobody has changed its secret since."""
        record = self._records.get(name)
        if record is None:
            return False
        # Only the last ancestor counts: what an imported key creates inherits the others.
        creator = record.ancestors[-1].id if record.ancestors else None
        return creator == self._creator or self.has_placeholder(name)

    def has_placeholder(self, name: str) -> bool:
        return (self.secret_of(name) or "").startswith(f"{self._creator}:")

    def new_placeholder(self) -> str:
        """Return a secret that no client knows, and by which a later run recognizes an unfinished key."""
        return f"{self._creator}:{secrets.token_hex(_PLACEHOLDER_RANDOM_BYTES)}"

    async def finish(self, secrets_by_name: Mapping[str, str]) -> list[str]:
        """Give keys their secrets and the record. Return the names of those that have failed, after reporting why."""
        if not secrets_by_name:
            return []
        await self.read()
        failed = []
        for name, secret in secrets_by_name.items():
            if reason := await self._finish_key(name, secret):
                self._report(name, f"it is incomplete: {reason}")
                failed.append(name)
        return failed

    async def _finish_key(self, name: str, secret: str) -> str | None:
        if not self.has_placeholder(name) and self.secret_of(name) != secret:
            return "another client has changed it in raftfs during this run"
        record = self._records[name]
        digest = digest_of(s3_token(secret, name))
        assert digest is not None
        ancestors = [one for one in record.ancestors if one.id != self._creator]
        ancestors.append(AncestorRecord(id=self._creator))
        finished = record.model_copy(update={"s3_secret": secret, "sha256": digest.hex(), "ancestors": ancestors})
        try:
            await import_token(self._run.target, finished)
        except (errors.InvalidRequest, errors.AlreadyExists, errors.PreconditionFailed) as error:
            return error.detail
        return None

    async def remove_surplus(self, users: Collection[str], accounts: Collection[str]) -> None:
        """Report or delete the imported keys other than these, which are all that are valid at the source.

        Deleting a key is not conditional, so call this directly after ``read``.
        """
        surplus = []
        kept_accounts: dict[str, list[str]] = {}  # by parent
        for name, record in self._records.items():
            valid = users if record.parent is None else accounts
            if name not in valid and self.is_imported(name):
                surplus.append(record)
            elif record.parent is not None:
                kept_accounts.setdefault(record.parent, []).append(name)
        for record in surplus:
            name = record.name
            if name in kept_accounts:  # they would be deleted with it
                kept = ", ".join(kept_accounts[name])
                reason = f"it was deleted at the source, but has service accounts in raftfs ({kept})"
                self._report(name, f"{reason}; `raftfs user delete {name}` deletes them too")
            elif self._run.deletes and self._run.mode != "verify":
                await self._delete(record)
            else:
                self._report(name, DELETED_AT_SOURCE)

    async def _delete(self, record: TokenRecord) -> None:
        admin = self._run.target.admin
        if self._run.mode == "import":
            with suppress(errors.NotFound):  # a service account is deleted with its parent
                if record.parent is None:
                    await admin.users.delete(record.name)
                else:
                    await admin.service_accounts.delete(record.name)
            del self._records[record.name]
        self._run.report.deleted_identities += 1

    def _report(self, name: str, reason: str) -> None:
        record = self._records.get(name)
        what = "user" if record is None or record.parent is None else "service account"
        self._run.add_difference(what, f"{what} {name}", reason)
