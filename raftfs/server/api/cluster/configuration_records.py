"""Translates between the records of ``raftfs.models.configuration`` and the commands that import them."""

from typing import Any

import msgspec

from raftfs.common import buckets, paths
from raftfs.common.buckets import MalformedSetting, PublicAccessBlock
from raftfs.common.redaction import RedactedDict
from raftfs.errors import InvalidRequest
from raftfs.models import Grant
from raftfs.models import configuration as models
from raftfs.models.binding_conditions import all_conditions
from raftfs.models.bucket_policy import parse_policy
from raftfs.server.service.sign_in.conditions import binding_command, condition_model
from raftfs.server.state import commands
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.object_lock_records import ObjectLockConfiguration

Fields = dict[str, Any]

# From the state to records


def bucket_record(stat: commands.Stat) -> tuple[models.BucketRecord, list[str]]:
    """Return the record, and the names of the malformed settings that it lacks."""
    fields: Fields = {"path": stat.path}
    malformed = []
    for name in buckets.SETTING_KEYS:
        try:
            fields[name] = msgspec.to_builtins(buckets.decode_setting(stat.metadata, name))
        except MalformedSetting:
            malformed.append(name)
    if "ownership" in malformed or "public_access_block" in malformed:  # the bucket allows no public access
        fields["public_access_block"] = msgspec.to_builtins(PublicAccessBlock(True, True, True, True))
    return models.BucketRecord.model_validate(fields), malformed


def to_record(found: object) -> models.PathRecord | models.NamedRecord:
    """Return the record for anything but a bucket that ``state.recovery.exports`` yields."""
    match found:
        case ObjectLockConfiguration():
            default = {} if found.default is None else msgspec.structs.asdict(found.default)
            return models.LockRecord(path=found.path, **default)
        case commands.ImportHistoryPolicy():
            limits = msgspec.structs.asdict(found.policy)
            return models.HistoryPolicyRecord(path=found.path, ended_ms=found.ended_ms, **limits)
        case commands.ImportLifecycle():
            return models.RulesRecord.model_validate(_rules_fields(found))
        case commands.ImportBinding():
            return models.BindingRecord.model_validate(_binding_fields(found))
        case commands.SetAccessPolicy():
            return models.AccessPolicyRecord.model_validate(_policy_fields(found.policy))
        case commands.ImportToken():
            return models.TokenRecord.model_validate(_token_fields(found))
        case commands.ImportShare():
            return _share_record(found)
        case commands.ImportSnapshot():
            return _snapshot_record(found)
        case commands.ImportQuota():
            return models.QuotaRecord(
                path=found.quota.path,
                files_max=found.quota.files,
                bytes_max=found.quota.bytes,
                counts_kept=found.counts_kept,
                owner=_owner_record(found.owner),
            )
    raise TypeError(f"{type(found).__name__} has no record")


def _policy_fields(policy: commands.AccessPolicy) -> Fields:
    grants = [msgspec.structs.asdict(grant) for grant in policy.grants]
    denials = [msgspec.structs.asdict(denial) for denial in policy.denials]
    return {"name": policy.name, "document": policy.document, "grants": grants, "denials": denials or None}


def _rules_fields(found: commands.ImportLifecycle) -> Fields:
    return {
        "path": found.path,
        "rules": [msgspec.structs.asdict(rule) for rule in found.rules],
        "authors": {rule_id: msgspec.structs.asdict(author) for rule_id, author in found.authors.items()},
        "paused": found.is_paused,
    }


def _binding_fields(found: commands.ImportBinding) -> Fields:
    binding = found.binding
    return {
        "name": binding.name,
        "provider": binding.provider,
        "claim": binding.claim,
        "value": binding.value,
        "conditions": [condition_model(one) for one in binding.conditions],
        "grants": [msgspec.structs.asdict(grant) for grant in binding.grants],
        "created_ms": found.created_ms,
        "ancestors": _ancestor_records(found.lineage),
    }


def _token_fields(found: commands.ImportToken) -> Fields:
    token = found.token
    fields = {
        "name": token.name,
        "grants": [msgspec.structs.asdict(grant) for grant in token.grants],
        "sha256": _to_hex(token.digest),
        "s3_secret": token.s3_secret,
        "created_ms": found.created_ms,
        "expires_ms": found.expires_at_ms,
        "last_used_ms": found.used_ms or None,
        "requests_per_s": token.requests_per_s,
        "owner": _owner_record(found.owner),
        "ancestors": _ancestor_records(found.lineage),
        "issuer": token.is_issuer,
        "parent": found.parent or None,
        "policies": found.policies,
        "disabled": found.is_disabled,
        "parent_grants": None if found.parent_grants is None else [*map(msgspec.structs.asdict, found.parent_grants)],
        "details": None if found.details is None else msgspec.structs.asdict(found.details),
        "restriction": None if found.restriction is None else [*map(msgspec.structs.asdict, found.restriction)],
    }
    fields = RedactedDict(fields)
    person = None if found.person is None else msgspec.structs.asdict(found.person)
    if found.bindings is None:
        return fields | {"creator": person}
    return fields | {"personal_key": {"person": person, "bindings": found.bindings, "lifetime_ms": found.lifetime_ms}}


def _share_record(found: commands.ImportShare) -> models.LinkRecord | models.PublicShareRecord:
    fields: Fields = {
        "path": found.path,
        "maker": found.creator,
        "created_ms": found.created_ms,
        "expires_ms": found.expires_at_ms,
        "owner": _owner_record(found.owner),
        "ancestors": _ancestor_records(found.lineage),
    }
    if found.version is not None:
        modified_ms, size = found.version
        fields["version"] = models.SharedVersion(modified_ms=modified_ms, size=size)
    if found.digest is not None:
        return models.LinkRecord(sha256=found.digest.hex(), password=_to_hex(found.password), **fields)
    if found.policy is not None:
        return models.PublicShareRecord(policy=found.policy.document, suspended=found.is_suspended, **fields)
    return models.PublicShareRecord(listing=found.lists, suspended=found.is_suspended, **fields)


def _snapshot_record(found: commands.ImportSnapshot) -> models.SnapshotRecord:
    snapshot = found.snapshot
    return models.SnapshotRecord(
        name=snapshot.name,
        revision=snapshot.revision,
        created_ms=snapshot.created_ms,
        expires_ms=snapshot.expires_at_ms,
        locked=snapshot.is_locked,
        scheduled=snapshot.is_scheduled,
        owner=_owner_record(found.owner),
    )


def _owner_record(owner: commands.Owner | None) -> models.OwnerRecord | None:
    if owner is None:
        return None
    person = f"{-1 - owner.person_account:016x}" if owner.person_account else None
    return models.OwnerRecord(token=owner.token or None, account=owner.account or None, person=person)


def _ancestor_records(lineage: list[commands.Ancestor]) -> list[models.AncestorRecord]:
    return [models.AncestorRecord(id=one.id, requests_per_s=one.requests_per_s) for one in lineage]


def _to_hex(digest: bytes | None) -> str | None:
    return None if digest is None else digest.hex()


# From records to commands


def import_command(record: models.PathRecord | models.NamedRecord) -> commands.Command:
    """Raises InvalidPath, and InvalidRequest for a policy that this release cannot enforce."""
    match record:
        case models.HistoryPolicyRecord():
            policy = commands.HistoryPolicy(record.age_s, record.versions)
            return commands.ImportHistoryPolicy(paths.normalize(record.path), policy, record.ended_ms)
        case models.RulesRecord():
            rules = [LifecycleRule(**rule.model_dump()) for rule in record.rules]
            authors = {rule_id: commands.Author(**author.model_dump()) for rule_id, author in record.authors.items()}
            return commands.ImportLifecycle(paths.normalize(record.path), rules, authors, record.paused)
        case models.BindingRecord():
            conditions = all_conditions(record.claim, record.value, record.conditions)
            binding = binding_command(record.name, record.provider, conditions, _grants(record.grants))
            return commands.ImportBinding(binding, record.created_ms, _lineage(record.ancestors))
        case models.AccessPolicyRecord():
            grants = _grants(record.grants)
            denials = _grants(record.denials or [])
            return commands.SetAccessPolicy(commands.AccessPolicy(record.name, record.document, grants, denials))
        case models.TokenRecord():
            return _token_command(record)
        case models.LinkRecord() | models.PublicShareRecord():
            return _share_command(record)
        case models.SnapshotRecord():
            snapshot = commands.Snapshot(
                record.name, record.revision, record.created_ms, record.expires_ms, record.locked, record.scheduled
            )
            return commands.ImportSnapshot(snapshot, _owner(record.owner))
        case models.QuotaRecord():
            quota = commands.SetQuota(paths.normalize(record.path), record.files_max, record.bytes_max)
            return commands.ImportQuota(quota, record.counts_kept, _owner(record.owner))
    raise TypeError(f"{type(record).__name__} has no command")


def _grants(grants: list[Grant]) -> list[commands.Grant]:
    return [commands.Grant(grant.role, paths.normalize(grant.prefix)) for grant in grants]


def _lineage(ancestors: list[models.AncestorRecord]) -> list[commands.Ancestor]:
    return [commands.Ancestor(one.id, one.requests_per_s) for one in ancestors]


def _token_command(record: models.TokenRecord) -> commands.ImportToken:
    key = record.personal_key
    person = record.creator if key is None else key.person
    token = commands.TokenCreate(
        record.name,
        _grants(record.grants),
        digest=_from_hex(record.sha256),
        requests_per_s=record.requests_per_s,
        s3_secret=record.s3_secret,
        is_issuer=record.issuer,
    )
    return commands.ImportToken(
        token,
        created_ms=record.created_ms,
        expires_at_ms=record.expires_ms,
        used_ms=record.last_used_ms or 0,
        person=None if person is None else commands.Person(**person.model_dump()),
        bindings=None if key is None else key.bindings,
        lifetime_ms=None if key is None else key.lifetime_ms,
        owner=_owner(record.owner),
        lineage=_lineage(record.ancestors),
        parent=record.parent or "",
        policies=record.policies,
        is_disabled=record.disabled,
        parent_grants=None if record.parent_grants is None else _grants(record.parent_grants),
        details=None if record.details is None else commands.AccountDetails(**record.details.model_dump()),
        restriction=None if record.restriction is None else _grants(record.restriction),
    )


def _share_command(record: models.LinkRecord | models.PublicShareRecord) -> commands.ImportShare:
    if paths.normalize(record.path) != record.path:  # its name depends on it
        raise InvalidRequest(f"the path {record.path!r} of a share is not normalized", outcome="not_applied")
    command = commands.ImportShare(
        name=record.share_name,
        path=record.path,
        digest=None,
        password=None,
        creator=record.maker,
        created_ms=record.created_ms,
        expires_at_ms=record.expires_ms,
        version=None if record.version is None else (record.version.modified_ms, record.version.size),
        lists=True,
        policy=None,
        is_suspended=False,
        owner=_owner(record.owner),
        lineage=_lineage(record.ancestors),
    )
    if isinstance(record, models.LinkRecord):
        return msgspec.structs.replace(command, digest=_from_hex(record.sha256), password=_from_hex(record.password))
    policy = None if record.policy is None else _parse_policy(record.path, record.policy)
    lists = record.listing if policy is None else bool(policy.listable)
    return msgspec.structs.replace(command, lists=lists, policy=policy, is_suspended=record.suspended)


def _parse_policy(path: str, document: str) -> commands.BucketPolicy:
    if not buckets.is_bucket_path(path):
        raise InvalidRequest(f"{path} cannot have a policy, because it is not a bucket", outcome="not_applied")
    try:
        access = parse_policy(document, path[1:])
    except ValueError as error:
        raise InvalidRequest(str(error), outcome="not_applied") from None
    return commands.BucketPolicy(document, access.readable, access.listable, access.writable)


def _owner(record: models.OwnerRecord | None) -> commands.Owner | None:
    if record is None:
        return None
    person_account = 0 if record.person is None else -1 - int(record.person, 16)
    return commands.Owner(record.token or "", record.account or "", person_account)


def _from_hex(text: str | None) -> bytes | None:
    return None if text is None else bytes.fromhex(text)
