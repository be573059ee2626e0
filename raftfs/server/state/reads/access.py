"""Tokens, bindings, shares and CORS origins."""

from raftfs.compatibility.formats import Since
from raftfs.server.state.access.bindings import list_bindings
from raftfs.server.state.access.cors import load_cors_origins
from raftfs.server.state.access.shares import (
    find_public_shares,
    find_public_shares_below,
    find_public_shares_of,
    find_share,
    is_share_active,
    list_shares,
    shares_of_token,
)
from raftfs.server.state.access.tokens import find_s3_secret, list_personal_tokens, list_service_accounts, list_tokens
from raftfs.server.state.commands import (
    Binding,
    Person,
    Share,
    Token,
)
from raftfs.server.state.reads.connection import ReadConnection


def read_s3_secret(db: ReadConnection, name: str) -> str | None:
    return find_s3_secret(db, name) if db.data_format() >= Since.S3_KEYS else None


def read_tokens(db: ReadConnection) -> list[Token]:
    """Return all ordinary tokens, sorted by name. Sessions and personal keys are not among them."""
    return list_tokens(db, db.data_format())


def read_service_accounts(db: ReadConnection, parent: str | None) -> list[Token]:
    """Return the service accounts, even expired ones, of the token with this name (None: of all), by name."""
    return list_service_accounts(db, parent)


def read_personal_tokens(db: ReadConnection, person: Person | None, now_ms: int, *, is_session: bool) -> list[Token]:
    """Return the valid sessions or personal keys of a person (None: of everyone), oldest first."""
    if db.data_format() < Since.SIGN_IN:
        return []
    return list_personal_tokens(db, person, now_ms, is_session=is_session)


def read_bindings(db: ReadConnection, provider: str | None = None) -> list[Binding]:
    """Return the bindings of a provider (None: of all), sorted by name."""
    return list_bindings(db, provider) if db.data_format() >= Since.SIGN_IN else []


def read_share(db: ReadConnection, *, digest: bytes | None = None, name: str | None = None) -> Share | None:
    """Return the share with this SHA-256 digest of its link or this name, even if it is no longer valid."""
    return find_share(db, digest=digest, name=name) if _supports_shares(db) else None


def read_shares(db: ReadConnection, now_ms: int) -> list[Share]:
    """Return all valid shares, sorted by path."""
    return list_shares(db, now_ms) if _supports_shares(db) else []


def read_public_shares(db: ReadConnection, path: str, now_ms: int) -> list[Share]:
    """Return the valid public shares of the path and its ancestors."""
    return find_public_shares(db, path, now_ms) if _supports_shares(db) else []


def read_public_shares_of(db: ReadConnection, path: str, now_ms: int) -> list[Share]:
    return find_public_shares_of(db, path, now_ms) if _supports_shares(db) else []


def read_public_shares_below(db: ReadConnection, path: str, now_ms: int) -> list[Share]:
    return find_public_shares_below(db, path, now_ms) if _supports_shares(db) else []


def read_shares_of_token(db: ReadConnection, name: str) -> list[Share]:
    """Return the shares, even expired ones, created by the token ``name``."""
    return shares_of_token(db, name, db.data_format()) if _supports_shares(db) else []


def is_share_valid(db: ReadConnection, share: Share, now_ms: int) -> bool:
    found = read_share(db, name=share.name)
    return found is not None and found.id == share.id and is_share_active(db, found, now_ms)


def read_cors_origins(db: ReadConnection) -> list[str]:
    return load_cors_origins(db) if db.data_format() >= Since.CORS else []


def _supports_shares(db: ReadConnection) -> bool:
    return db.data_format() >= Since.SHARES
