"""Credentials are in a backup only in encrypted form, and work again after a restore with the private key."""

import asyncio
import base64
import json
import shutil
import subprocess
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.client.http.request import Request
from raftfs.common import encryption
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.copying import backup
from raftfs.models.monitoring import BackupReportList
from raftfs.server.api.cluster.configuration import CONFIGURATION_PAGE_RECORDS_MAX
from tests.copying.backup.builders import read_local_files
from tests.copying.backup.operations import passes_verification, restore
from tests.copying.portable.conftest import Clusters
from tests.support.host_resources import skip_unsupported
from tests.support.iam_policies import allow, policy


class Key(NamedTuple):
    file: Path
    recipient: str


class Secrets(NamedTuple):
    token: str
    s3_secret: str


@pytest.fixture
def key(tmp_path: Path) -> Key:
    return Key(tmp_path / "backup.key", encryption.create_identity_file(tmp_path / "backup.key"))


async def grant_access(root: AsyncClient) -> Secrets:
    await root.write("/team/plan", b"plan", parents=True)
    await root.shares.create("/team/plan")
    await root.admin.bindings.create("staff", "sso", "groups", "staff", ["writer:/team"])
    token = await root.admin.tokens.create("nightly", ["reader:/"])
    return Secrets(token, await root.admin.tokens.create("app", ["writer:/team"], s3=True))


def assert_no_secret_in(directory: Path, secrets: Secrets) -> None:
    data = b"".join(read_local_files(directory).values())
    for text in (*secrets, digest_of(secrets.token).hex()):
        assert text.encode() not in data


async def assert_access_works(clusters: Clusters, root: AsyncClient, secrets: Secrets) -> None:
    for token in (secrets.token, s3_token(secrets.s3_secret)):
        assert await (await clusters.connect(root, token)).read("/team/plan") == b"plan"
    assert await root.admin.tokens.s3_secret("app") == secrets.s3_secret
    assert [one.name for one in await root.admin.bindings.list()] == ["staff"]
    assert [one.path for one in await root.shares.list()] == ["/team/plan"]


async def test_reader_backs_up_secrets_that_it_cannot_read(tmp_path: Path, clusters: Clusters, key: Key) -> None:
    root = await clusters.start("old", backup_recipients=[key.recipient])
    secrets = await grant_access(root)
    reader = await clusters.connect(root, secrets.token)
    own_key = encryption.create_identity_file(tmp_path / "own.key")
    with pytest.raises(errors.Forbidden, match="--recipient requires admin:/"):
        await backup.create(reader, tmp_path / "b", recipients=[own_key])
    created = await backup.create(reader, tmp_path / "b")
    assert (created.recipients, created.notes) == ((key.recipient,), ())
    assert_no_secret_in(tmp_path / "b", secrets)

    new = await clusters.start("new")
    with closing(backup.open_source(tmp_path / "b")) as source:
        with pytest.raises(errors.InvalidRequest, match=f"encrypted to {key.recipient}"):
            await backup.restore(new, source, identity=tmp_path / "own.key")
        assert not await new.exists("/team")
        done = await backup.restore(new, source, identity=key.file)
    assert "restored 2 credentials (app, nightly): revoke again any that were revoked after the backup" in done.notes
    await assert_access_works(clusters, new, secrets)


async def test_users_are_restored_with_their_policies(tmp_path: Path, clusters: Clusters, key: Key) -> None:
    root = await clusters.start("old", backup_recipients=[key.recipient])
    await root.admin.users.set("zoe", secret="correct horse", policies=["readonly"], enabled=False)
    await root.admin.service_accounts.create(
        "job", "battery staple", parent="zoe", policy=policy(allow("GetObject", "a/*"))
    )
    await backup.create(root, tmp_path / "b")
    new = await clusters.start("new")
    with closing(backup.open_source(tmp_path / "b")) as source:
        await backup.restore(new, source, identity=key.file)
    assert await new.admin.policies.list() == await root.admin.policies.list()
    assert await new.admin.users.list() == await root.admin.users.list()
    assert await new.admin.service_accounts.list() == await root.admin.service_accounts.list()
    await new.admin.users.set("zoe", enabled=True)
    assert (await (await clusters.connect(new, s3_token("battery staple", "job"))).auth.whoami()).name == "job"


async def test_backup_without_a_key_is_incomplete(tmp_path: Path, clusters: Clusters, key: Key) -> None:
    root = await clusters.start("old")
    secrets = await grant_access(root)
    lacking = ["1 binding", "2 credentials", "1 share link"]
    with pytest.raises(backup.Incomplete, match="2 credentials: no key to encrypt secrets to") as created:
        await backup.create(await clusters.connect(root, secrets.token), tmp_path / "b")
    assert [line.split(": ")[1] for line in created.value.result.missing] == lacking
    with pytest.raises(backup.Incomplete):
        await backup.create_tar_file(root, tmp_path / "admin.tar")
    assert secrets.s3_secret.encode() not in (tmp_path / "admin.tar").read_bytes()
    assert not passes_verification(tmp_path / "admin.tar")
    assert (await root._fetch_json(Request("GET", "/v1/backups"), BackupReportList)).backups == []

    new = await clusters.start("new")
    with closing(backup.open_source(tmp_path / "b")) as source:
        assert [one.kind for one in backup.verify(source).findings] == ["incomplete"] * len(lacking)
        with pytest.raises(backup.Incomplete) as restored:
            await backup.restore(new, source)
        assert [line.split(": ")[1] for line in restored.value.result.missing] == lacking
        assert await new.read("/team/plan") == b"plan"
        await backup.restore(new, source, secrets=False)
        await backup.restore_paths(new, source, ["/team"], to="/copy")
        with pytest.raises(errors.NotFound, match="has no secrets"):
            await backup.restore_secrets(new, source, key.file)
    assert await new.admin.tokens.list() == []

    # An older incomplete backup does not fail the nightly job.
    await backup.create(root, tmp_path / "b", recipients=[key.recipient])
    assert passes_verification(tmp_path / "b")


async def test_secrets_are_left_out_on_request(tmp_path: Path, clusters: Clusters, key: Key) -> None:
    root = await clusters.start("old", backup_recipients=[key.recipient])
    secrets = await grant_access(root)
    created = await backup.create(root, tmp_path / "b", secrets=False)
    assert created.recipients == ()
    assert "not included: 2 credentials: --no-secrets was given" in created.notes
    assert_no_secret_in(tmp_path / "b", secrets)
    assert passes_verification(tmp_path / "b")
    done = await restore(await clusters.start("new"), tmp_path / "b")
    assert "not in the backup: 2 credentials: --no-secrets was given" in done.notes


async def test_secrets_can_be_added_later_and_replace_nothing(tmp_path: Path, clusters: Clusters, key: Key) -> None:
    root = await clusters.start("old")
    secrets = await grant_access(root)
    await root.admin.tokens.create("gateway", ["admin:/"])
    await backup.create(root, tmp_path / "b", recipients=[key.recipient])
    assert_no_secret_in(tmp_path / "b", secrets)

    new = await clusters.start("new")
    gateway = await clusters.connect(new, await new.admin.tokens.create("gateway", ["writer:/"]))
    with closing(backup.open_source(tmp_path / "b")) as source:
        with pytest.raises(errors.Forbidden, match="requires admin:/"):
            await backup.restore(gateway, source, identity=key.file)
        with pytest.raises(backup.Incomplete, match="not restored: 3 credentials: they are encrypted"):
            await backup.restore(new, source)
        await gateway.write("/in-use", b"")
        notes = await backup.restore_secrets(new, source, key.file)
    assert notes[0] == "not restored: 1 credential (gateway): the cluster keeps its own, which differs"
    await gateway.remove("/in-use")
    await assert_access_works(clusters, new, secrets)


@pytest.mark.parametrize("more", [0, pytest.param(CONFIGURATION_PAGE_RECORDS_MAX, marks=pytest.mark.deep)])
async def test_the_age_program_decrypts_the_secrets(tmp_path: Path, clusters: Clusters, more: int) -> None:
    if shutil.which("age") is None:
        skip_unsupported("age is not installed: see scripts/packages.sh")

    async def run(*command: object, data: bytes = b"") -> bytes:
        words = list(map(str, command))
        return (await asyncio.to_thread(subprocess.run, words, input=data, capture_output=True, check=True)).stdout

    identity = tmp_path / "age.key"
    await run("age-keygen", "--output", identity)
    recipient = (await run("age-keygen", "-y", identity)).decode().strip()
    root = await clusters.start("old", backup_recipients=[recipient])
    secrets = await grant_access(root)
    await for_each(range(more), lambda number: root.admin.tokens.create(f"t{number}", ["reader:/"]), 16)
    await backup.create(root, tmp_path / "b")

    (manifest,) = read_local_files(tmp_path / "b/backups").values()
    lines = map(json.loads, manifest.splitlines())
    sealed = json.loads("".join(line["text"] for line in lines if line.get("name") == "secrets"))
    document = json.loads(await run("age", "--decrypt", "--identity", identity, data=base64.b64decode(sealed["data"])))
    assert len(document["tokens"]) == 2 + more
    assert document["tokens"][0]["s3_secret"] == secrets.s3_secret
    with closing(backup.open_source(tmp_path / "b")) as source:
        await backup.restore(await clusters.start("new"), source, identity=identity)
