"""The contents of an apply file, as pydantic models. docs/how-to/apply.md describes the keys."""

import os
import re
from collections import Counter
from collections.abc import Iterable
from contextvars import ContextVar
from itertools import permutations
from pathlib import Path
from typing import Annotated, Any, ClassVar, Final, Literal

from pydantic import AfterValidator, BeforeValidator, Field, PrivateAttr

from raftfs import limits
from raftfs.client.api.admin.tokens import parse_grants
from raftfs.common import paths
from raftfs.common.amounts import accept_minutes, parse_count, parse_size, parse_whole_seconds
from raftfs.common.buckets import ObjectOwnership
from raftfs.common.disk import text_files
from raftfs.common.net.tokens import (
    CHOSEN_S3_SECRET,
    CHOSEN_S3_SECRET_RULE,
    TOKEN_NAME,
    TOKEN_NAME_RULE,
    digest_of,
    read_secret_file,
)
from raftfs.common.redaction import redact
from raftfs.config import ConfigModel
from raftfs.errors import ConfigError, InvalidRequest
from raftfs.models import CorsRequest, SettingsPatch
from raftfs.models.binding_conditions import BindingCondition, all_conditions, reject_display_claims
from raftfs.models.buckets import BucketSettings, CorsRule, PublicAccessBlock, is_bucket_name
from raftfs.models.iam_policy import translate_policy
from raftfs.models.lifecycle import LifecycleRule
from raftfs.models.object_lock import ObjectLockConfigRequest
from raftfs.models.validation import build_model
from raftfs_cli.arguments.history_limits import HistoryLimits, parse_age_limit, parse_versions_limit
from raftfs_cli.arguments.history_shortening import guard_for_setting
from raftfs_cli.terminal.confirmation import Confirmation

_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,62}")
_PLAIN_NAME_RULE: Final = "must be 1 to 63 letters, digits, '.', '_', '@' or '-', starting with a letter or digit"


_confirmation: Final = ContextVar[Confirmation]("confirmation")
"""Receives the warnings about the file that is being loaded. pydantic's context does not pass through ``__init__``."""


def _parse_rule_age(given: object) -> int:
    return parse_whole_seconds(str(given))


def _parse_size(given: object) -> int:
    return parse_size(str(given))


def _parse_bytes_limit(given: object) -> int | None:
    return None if str(given).lower() == "unlimited" else parse_size(str(given))


def _parse_files_limit(given: object) -> int | None:
    return None if str(given).lower() == "unlimited" else parse_count(str(given))


def _parse_max_age(given: object) -> object:
    return parse_whole_seconds(given, unit="s", on_bare_m=accept_minutes) if isinstance(given, str) else given


def _parse_settings(given: Any) -> Any:
    """Accept durations such as "7d" for the settings that are in seconds."""
    if not isinstance(given, dict):
        return given
    return {name: _parse_setting(name, value) for name, value in given.items()}


def _parse_setting(name: str, value: object) -> object:
    if isinstance(value, bool) and name.startswith("history_"):  # pydantic would read true as one second or version
        raise ValueError(f"{name} must be an amount, not true or false")
    if not (name.endswith("_s") and isinstance(value, str)):
        return value
    guard = guard_for_setting(name, _confirmation.get(Confirmation(yes=True)).warn_about(name))
    try:
        return parse_whole_seconds(value, on_bare_m=guard)
    except InvalidRequest as error:
        raise ValueError(f"{name}: {error.detail}") from None


def _normalize_path(path: str) -> str:
    if not path.startswith("/"):
        raise ValueError(f"must begin with a slash, but is {path!r}")
    return paths.normalize(path)


def _normalize_grant(text: str) -> str:
    [grant] = parse_grants([text])
    return f"{grant.role}:{paths.normalize(grant.prefix)}"


def _check_name(name: str) -> str:
    if not _PLAIN_NAME.fullmatch(name):
        raise ValueError(_PLAIN_NAME_RULE)
    return name


def _check_token_name(name: str) -> str:
    if not TOKEN_NAME.fullmatch(name):
        raise ValueError(TOKEN_NAME_RULE)
    return name


def _check_own_policy(document: str) -> str:
    if document:
        translate_policy(document)
    return document


def _require_unique(what: str, names: Iterable[str]) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise ValueError(f"{what} {name} is listed more than once")


_Name = Annotated[str, AfterValidator(_check_name)]
_TokenName = Annotated[str, AfterValidator(_check_token_name)]
_Grant = Annotated[str, AfterValidator(_normalize_grant)]
_Age = Annotated[int, Field(ge=1, le=limits.LIFECYCLE_AGE_S_MAX), BeforeValidator(_parse_rule_age)]
_Bounded = Annotated[int, Field(le=limits.QUOTA_BYTES_MAX)]
_Size = Annotated[_Bounded, BeforeValidator(_parse_size)]
_BytesLimit = Annotated[_Bounded | None, BeforeValidator(_parse_bytes_limit)]
_FilesLimit = Annotated[_Bounded | None, BeforeValidator(_parse_files_limit)]


class RuleSpec(ConfigModel):
    id: str = Field(min_length=1, max_length=limits.LIFECYCLE_ID_CHARS_MAX)
    enabled: bool = True
    prefix: str = Field(default="", max_length=limits.PATH_BYTES_MAX)
    larger_than: _Size | None = None
    smaller_than: _Size | None = None
    tags: dict[str, str] = Field(default_factory=dict)
    expire: _Age | None = None
    history: _Age | None = None
    keep: int = Field(default=0, ge=0, le=limits.HISTORY_VERSIONS_MAX)

    def _check(self) -> None:
        if not (self.expire or self.history or self.keep):
            raise ValueError("a rule needs at least one of expire, history and keep")
        if self.prefix.startswith("/") or "*" in self.prefix:
            raise ValueError("prefix must be relative to the directory and have no wildcards, such as app/")
        if self.smaller_than is not None and self.smaller_than <= (self.larger_than or 0):
            raise ValueError("smaller_than must be greater than larger_than and 0")

    def to_rule(self) -> LifecycleRule:
        same = self.model_dump(exclude={"expire", "history", "keep"})
        return LifecycleRule(**same, expire_s=self.expire, noncurrent_s=self.history, noncurrent_keep=self.keep)


class CorsSpec(ConfigModel):
    origins: list[str] = Field(min_length=1)
    methods: list[Literal["GET", "PUT", "POST", "DELETE", "HEAD"]] = Field(min_length=1)
    headers: list[str] = Field(default_factory=list)
    expose_headers: list[str] = Field(default_factory=list)
    max_age_s: Annotated[int | None, BeforeValidator(_parse_max_age)] = Field(default=None, ge=0)

    def _check(self) -> None:
        for text in (*self.origins, *self.headers):
            if text.count("*") > 1:
                raise ValueError(f"{text!r} has more than one wildcard")

    def to_rule(self) -> CorsRule:
        return CorsRule(
            id=None,
            origins=self.origins,
            methods=[*self.methods],
            headers=self.headers,
            exposed=self.expose_headers,
            max_age_s=self.max_age_s,
        )


class DirectorySpec(ConfigModel):
    path: Annotated[str, AfterValidator(_normalize_path)]
    versioning: bool | None = None
    history_age: Annotated[int | None, BeforeValidator(parse_age_limit)] = None  # None: as for ``quota_bytes``
    history_versions: Annotated[int | None, BeforeValidator(parse_versions_limit)] = None
    quota_bytes: _BytesLimit = None  # None is "unlimited" only if the key is in ``model_fields_set``
    quota_files: _FilesLimit = None
    public: Literal["no", "read", "list"] | None = None
    object_lock: bool | None = None
    default_retention: ObjectLockConfigRequest | None = None
    rules: list[RuleSpec] | None = Field(default=None, max_length=limits.LIFECYCLE_RULES_MAX)
    cors: list[CorsSpec] | None = Field(default=None, max_length=limits.S3_CORS_RULES_MAX)
    tags: dict[str, str] | None = None
    ownership: ObjectOwnership | None = None
    block_public: PublicAccessBlock | None = None
    expendable_history: bool | None = None

    @property
    def is_bucket(self) -> bool:
        return is_bucket_name(self.path[1:])

    @property
    def history_limits(self) -> HistoryLimits:
        given = {}
        if "history_age" in self.model_fields_set:
            given["age_s"] = self.history_age
        if "history_versions" in self.model_fields_set:
            given["versions"] = self.history_versions
        return given

    def bucket_settings(self) -> BucketSettings:
        """Return the specified settings other than versioning. Raises InvalidRequest."""
        given: dict[str, Any] = {}
        if self.cors is not None:
            given["cors"] = [rule.to_rule() for rule in self.cors] or None
        if self.tags is not None:
            given["tags"] = self.tags or None
        if self.ownership is not None:
            given["ownership"] = self.ownership
        if self.block_public is not None:
            given["public_access_block"] = self.block_public
        if self.expendable_history is not None:
            given["expendable_history"] = self.expendable_history
        return build_model(BucketSettings, **given)

    def _check(self) -> None:
        if (self.versioning, self.cors) != (None, None) and not self.is_bucket:
            raise ValueError(f"versioning and cors apply only to buckets (top-level directories), not to {self.path}")
        if self.bucket_settings().setting_names and not self.is_bucket:
            raise ValueError(
                f"expendable_history, tags, ownership and block_public apply only to buckets, not to {self.path}"
            )
        if self.default_retention is not None and not self.object_lock:
            raise ValueError("default_retention requires object_lock = true")
        if self.object_lock and self.versioning is False:
            raise ValueError("object_lock requires versioning")
        _require_unique("the rule", (rule.id for rule in self.rules or ()))


class _CredentialSpec(ConfigModel):
    """The base of the tables that name a secret."""

    secret_file: str | None = None
    secret_env: str | None = None
    _secret: str = PrivateAttr("")

    @property
    def secret(self) -> str:
        return self._secret

    def _check(self) -> None:
        if (self.secret_file is None) == (self.secret_env is None):
            raise ValueError("specify exactly one of secret_file and secret_env")
        if self.secret_env is not None and not re.fullmatch(r"[A-Z_][A-Z0-9_]*", self.secret_env):
            raise ValueError("secret_env must be the name of a variable, in upper case and without $")

    def _read_secret(self, base: Path, target: str) -> str:
        if self.secret_file is not None:
            return read_secret_file(base / self.secret_file)
        if secret := os.environ.get(self.secret_env or ""):
            return secret
        raise ConfigError(f"{target}: the environment variable {self.secret_env} is not set")


class _S3KeySpec(_CredentialSpec):
    noun: ClassVar[str]
    id: str

    @property
    def target(self) -> str:
        return f"{self.noun} {self.id}"

    def _check(self) -> None:
        if not TOKEN_NAME.fullmatch(self.id):
            raise ValueError(f"id {TOKEN_NAME_RULE}")
        super()._check()

    def load_secret(self, base: Path) -> None:
        """Read the secret. A relative ``secret_file`` is below ``base``. Raises ConfigError."""
        self._secret = redact(self._read_secret(base, self.target))
        if not CHOSEN_S3_SECRET.fullmatch(self._secret):
            raise ConfigError(f"{self.target}: {self.secret_file or self.secret_env}: {CHOSEN_S3_SECRET_RULE}")


class KeySpec(_S3KeySpec):
    noun = "key"
    grants: list[_Grant] = Field(max_length=limits.TOKEN_GRANTS_MAX)
    requests_per_s: int = Field(default=0, ge=0, le=limits.REQUESTS_PER_S_MAX)


class TokenSpec(_CredentialSpec):
    name: _TokenName
    grants: list[_Grant] = Field(max_length=limits.TOKEN_GRANTS_MAX)
    requests_per_s: int = Field(default=0, ge=0, le=limits.REQUESTS_PER_S_MAX)

    def load_secret(self, base: Path) -> None:
        self._secret = redact(self._read_secret(base, f"token {self.name}").strip())
        if digest_of(self._secret) is None:
            source = self.secret_file or self.secret_env
            raise ConfigError(
                f"token {self.name}: {source} has no raftfs token: generate one with `raftfs token generate`"
            )


class AccessPolicySpec(ConfigModel):
    name: _Name
    document: str | None = None
    file: str | None = None
    _text: str = PrivateAttr("")

    @property
    def text(self) -> str:
        return self._text

    def _check(self) -> None:
        if (self.document is None) == (self.file is None):
            raise ValueError("specify exactly one of document and file")

    def load_document(self, base: Path) -> None:
        """Read and check the document. A relative ``file`` is below ``base``. Raises ConfigError."""
        try:
            self._text = (self.document or "") if self.file is None else text_files.read(base / self.file)
            translate_policy(self._text)
        except OSError as error:
            raise ConfigError(f"policy {self.name}: cannot read {self.file}: {error.strerror}") from None
        except ValueError as error:
            raise ConfigError(f"policy {self.name}: {error}") from None


class UserSpec(_S3KeySpec):
    noun = "user"
    policies: list[_Name] | None = Field(default=None, max_length=limits.USER_POLICIES_MAX)
    enabled: bool | None = None


class ServiceAccountSpec(_S3KeySpec):
    noun = "service account"
    parent: _TokenName
    policy: Annotated[str, AfterValidator(_check_own_policy)] | None = None
    enabled: bool | None = None


class BindingSpec(ConfigModel):
    name: str
    provider: str = Field(min_length=1)
    claim: str | None = Field(default=None, min_length=1)
    value: str | None = Field(default=None, min_length=1)
    conditions: list[BindingCondition] = Field(default_factory=list)
    trust_claims: bool = False
    grants: list[_Grant] = Field(min_length=1, max_length=limits.TOKEN_GRANTS_MAX)

    def _check(self) -> None:
        if not _PLAIN_NAME.fullmatch(self.name):
            raise ValueError(f"name {_PLAIN_NAME_RULE}")
        if not _PLAIN_NAME.fullmatch(self.provider):
            raise ValueError(f"provider {_PLAIN_NAME_RULE}")
        try:
            conditions = self.all_conditions
            reject_display_claims(conditions)
        except InvalidRequest as error:
            raise ValueError(error.detail) from None
        if len(conditions) > limits.BINDING_CONDITIONS_MAX:
            raise ValueError(f"a binding can have at most {limits.BINDING_CONDITIONS_MAX} conditions")
        for condition in conditions:
            if max(len(condition.claim.encode()), len(condition.text.encode())) > limits.CLAIM_BYTES_MAX:
                raise ValueError(f"a claim, value or prefix can have at most {limits.CLAIM_BYTES_MAX} bytes")

    @property
    def all_conditions(self) -> list[BindingCondition]:
        return all_conditions(self.claim, self.value, self.conditions)


class ApplyFile(ConfigModel):
    settings: Annotated[SettingsPatch, BeforeValidator(_parse_settings)] = Field(default_factory=SettingsPatch)
    default_cors: CorsRequest | None = None
    directories: list[DirectorySpec] = Field(default_factory=list)
    keys: list[KeySpec] = Field(default_factory=list)
    tokens: list[TokenSpec] = Field(default_factory=list)
    policies: list[AccessPolicySpec] = Field(default_factory=list)
    users: list[UserSpec] = Field(default_factory=list)
    service_accounts: list[ServiceAccountSpec] = Field(default_factory=list)
    bindings: list[BindingSpec] = Field(default_factory=list)

    @property
    def credential_names(self) -> list[str]:
        """All kinds of credentials share one namespace."""
        s3_keys = (*self.keys, *self.users, *self.service_accounts)
        return [key.id for key in s3_keys] + [token.name for token in self.tokens]

    def _check(self) -> None:
        _require_unique("the directory", (directory.path for directory in self.directories))
        _require_unique("the credential", self.credential_names)
        _require_unique("the policy", (policy.name for policy in self.policies))
        _require_unique("the binding", (binding.name for binding in self.bindings))
        for outer, inner in permutations([one.path for one in self.directories if one.object_lock], 2):
            if paths.is_inside(inner, outer):
                raise ValueError(f"object_lock of {outer} also applies to {inner}: remove it there")


def load_apply_file(path: Path, confirmation: Confirmation | None = None) -> ApplyFile:
    """Read and validate a file and the secrets that it names. Without ``confirmation``, warnings are only printed.
    Raises ConfigError."""
    token = _confirmation.set(confirmation or Confirmation(yes=True))
    try:
        found = ApplyFile.load(path)
    finally:
        _confirmation.reset(token)
    for key in (*found.keys, *found.users, *found.service_accounts):
        key.load_secret(path.parent)
    for token_spec in found.tokens:
        token_spec.load_secret(path.parent)
    for policy in found.policies:
        policy.load_document(path.parent)
    return found
