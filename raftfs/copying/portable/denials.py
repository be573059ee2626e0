"""The ``Deny`` statements of bucket policies in a copy.

What a policy allows must not arrive before the files, but what it denies must: it overrides their ACLs and the public
shares. So a copy first writes a policy that has only the denials.
"""

import json

from raftfs.models.bucket_policy import DeniedReads, denied_reads, list_statements
from raftfs.models.configuration import Configuration, PublicShareRecord


def denies_reads(record: object) -> bool:
    return isinstance(record, PublicShareRecord) and _denied_by(record) is not None


def has_only_denials(record: object) -> bool:
    if not isinstance(record, PublicShareRecord) or record.policy is None:
        return False
    return all(statement["Effect"] == "Deny" for statement in list_statements(json.loads(record.policy)))


def only_denials(*records: PublicShareRecord) -> PublicShareRecord:
    """Return a policy that allows nothing, and denies all that these policies of one bucket do."""
    statements = []
    for record in records:
        for statement in list_statements(json.loads(record.policy or "{}")):
            if statement["Effect"] == "Deny" and statement not in statements:
                statements.append(statement)
    document = json.dumps({"Statement": statements}, ensure_ascii=False, separators=(",", ":"))
    return PublicShareRecord(path=records[0].path, policy=document)


def find_missing_denials(wanted: Configuration, present: Configuration) -> dict[str, DeniedReads]:
    """Return the denials of each bucket for which ``present`` lacks some, by the bucket's path."""
    enforced = _denials_by_bucket(present)
    missing = {}
    for bucket, denied in _denials_by_bucket(wanted).items():
        found = enforced.get(bucket, DeniedReads((), ()))
        if not (set(denied.keys) <= set(found.keys) and set(denied.prefixes) <= set(found.prefixes)):
            missing[bucket] = denied
    return missing


def _denials_by_bucket(configuration: Configuration) -> dict[str, DeniedReads]:
    return {one.path: denied for one in configuration.public_shares or () if (denied := _denied_by(one))}


def _denied_by(record: PublicShareRecord) -> DeniedReads | None:
    return None if record.policy is None else denied_reads(record.policy, record.path[1:])
