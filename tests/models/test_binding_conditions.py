"""How the conditions of bindings are written, and which ones get a warning."""

import pytest

from raftfs.errors import InvalidRequest
from raftfs.models.binding_conditions import BindingCondition, binding_warnings, parse_condition, reject_editable_claims

GITHUB = "https://token.actions.githubusercontent.com"
GITLAB = "https://gitlab.com"


def test_first_equals_sign_ends_the_claim() -> None:
    assert parse_condition("groups=cn=a^=b") == BindingCondition(claim="groups", value="cn=a^=b")
    assert parse_condition("ref^=refs/tags/") == BindingCondition(claim="ref", prefix="refs/tags/")
    for text in ("groups", "groups=", "ref^=", "^=a", "ref!=main", "ref~=v.*"):
        with pytest.raises(InvalidRequest):
            parse_condition(text)


@pytest.mark.parametrize(
    ("issuer", "conditions", "warning"),
    [
        (GITHUB, "repository_id=1 ref^=refs/tags/v event_name=push", None),
        (GITHUB, "sub^=repo:acme/app:ref:refs/tags/v", None),
        (GITLAB, "project_id=1 ref^=v ref_type=tag ref_protected=true", None),
        (None, "groups=cn=staff,ou=groups groups=admins groups^=team-", None),
        (None, "sub^=system:serviceaccount:ci: kubernetes.io.serviceaccount.name=builder", None),
        (None, "ref^=refs/tags/ ref=refs/tags/v1", None),
        (None, "sub=repo:acme/app:*", "not a wildcard: use a prefix, as in sub^=repo:acme/app:"),
        (None, "repository=acme/app,ref_type=tag", "is one condition"),
        (None, "sub^=repo:acme/app", "also matches repo:acme/app2"),
        (None, "repository_id^=47", "also matches 472"),
        (None, "ref=refs/heads/main ref^=refs/tags/", "no ref meets all"),
        (None, "nickname=ada", "anybody who can change their nickname"),
        (GITHUB, "ref_type=tag", "add a condition on repository_id"),
        (GITHUB, "sub^=repo:", "anybody's repository"),
        (GITHUB, "job_workflow_ref^=acme/app/.github/", "anybody's repository"),
        (GITHUB, "repository_id=1 ref^=v", "never matches"),
        (GITLAB, "ref_type=tag", "add a condition on project_id"),
        (GITLAB, "project_id=1 ref^=refs/tags/v ref_type=tag", "matches no tag"),
        (GITLAB, "project_id=1 ref^=v", "both branches and tags"),
    ],
)
def test_warnings(issuer: str | None, conditions: str, warning: str | None) -> None:
    found = binding_warnings([parse_condition(text) for text in conditions.split()], issuer)
    assert len(found) == (warning is not None)
    assert warning is None or warning in found[0]


def test_names_and_addresses_are_recognized_in_any_spelling() -> None:
    claims = (
        "nickname given_name familyName upn unique_name user_email emails mail profile.email https://a.example/email"
    )
    for claim in claims.split():
        with pytest.raises(InvalidRequest, match="can often change"):
            reject_editable_claims([BindingCondition(claim=claim, value="ada")], ())
    reject_editable_claims([BindingCondition(claim="email_verified", value="true")], ())
