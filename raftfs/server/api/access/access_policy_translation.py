"""Translates IAM documents for the log, and rejects the combinations of policies that grants cannot represent.

That check reads the leader's state outside of any order, so concurrent changes can pass it. The user then has fewer
permissions than its policies say, never more (``policy_rules.user_grants``).
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import cache

from raftfs import models
from raftfs.common import policy_rules
from raftfs.errors import InvalidRequest
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy
from raftfs.models.iam_policy import CANNED_POLICIES, translate_policy
from raftfs.server.state import Reader
from raftfs.server.state.access.access_policies import find_access_policy
from raftfs.server.state.commands import AccessPolicy, Grant
from raftfs.server.state.reads.access import read_tokens


def access_policy(name: str, document: str) -> AccessPolicy:
    """Raises InvalidRequest, which names the statement that cannot be represented."""
    with _rejecting():
        translation = translate_policy(document)
    return AccessPolicy(name, document, _stored(translation.grants), _stored(translation.denials))


def built_in_access_policy(name: str) -> AccessPolicy:
    return access_policy(name, CANNED_POLICIES[name])


def restriction(document: str, parent: str) -> list[Grant]:
    """Return the grants of a service account's own policy. As on MinIO, the user's name in it is the parent's."""
    with _rejecting():
        return _stored(translate_policy(document).grants_for(parent))


def resolve_access_policy(reader: Reader, name: str) -> AccessPolicy | None:
    """Return a stored or built-in policy."""
    stored = reader.run_query(find_access_policy, name)
    if stored is None and name in CANNED_POLICIES:
        return built_in_access_policy(name)
    return stored


def check_attachments(user: str, names: Collection[str], reader: Reader) -> None:
    """Raise InvalidRequest if the user cannot have these policies together. Unknown names are ignored."""
    with reader.transaction():
        _check_combination(user, [resolve_access_policy(reader, name) for name in sorted(names)])


def check_users_of(changed: AccessPolicy, reader: Reader) -> None:
    """Raise InvalidRequest if the new version of a policy does not fit the other policies of one of its users."""

    @cache
    def find(name: str) -> AccessPolicy | None:
        return changed if name == changed.name else resolve_access_policy(reader, name)

    with reader.transaction():
        if resolve_access_policy(reader, changed.name) is None:
            return
        for user in reader.run_query(read_tokens):
            if user.policies is not None and changed.name in user.policies:
                _check_combination(user.name, list(map(find, user.policies)))


def _check_combination(user: str, found: Iterable[AccessPolicy | None]) -> None:
    policies = [policy for policy in found if policy is not None]
    denials = [denial for policy in policies for denial in policy.denials]
    if not denials:
        return
    grants = [grant for policy in policies for grant in policy.grants]
    if conflict := policy_rules.find_conflict(user, grants, denials):
        names = ", ".join(policy.name for policy in policies)
        detail = f"the user {user} cannot have the policies {names} together: {conflict}"
        raise InvalidRequest(detail, outcome="not_applied")


@contextmanager
def _rejecting() -> Iterator[None]:
    try:
        yield
    except (MalformedPolicy, UnsupportedPolicy) as error:
        raise InvalidRequest(str(error), outcome="not_applied") from None


def _stored(grants: Iterable[models.Grant]) -> list[Grant]:
    return [Grant(grant.role, grant.prefix) for grant in grants]
