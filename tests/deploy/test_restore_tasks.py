"""The tasks of ``restore.yml``, run on this machine against a local cluster."""

import asyncio
import json
import os
import sys
from pathlib import Path

import pytest
import yaml

from raftfs import AsyncClient
from raftfs.common import encryption
from raftfs.copying import backup
from tests.deploy.harness.controller import DEPLOY
from tests.deploy.playbook_runs import start_playbook
from tests.support.clusters import run_cluster
from tests.support.host_resources import skip_unsupported

pytestmark = pytest.mark.deep

ROLE = DEPLOY / "roles/raftfs"


async def back_up(url, token, directory):
    async with AsyncClient(url, token=f"@{token}") as client:
        await client.admin.tokens.create("app", ["reader:/"])
        await backup.create(client, directory)


def test_private_key_is_lent_to_the_host_only_for_the_restore(tmp_path):
    if os.geteuid() != 0:
        skip_unsupported("the tasks create files that belong to root")
    recipient = encryption.create_identity_file(tmp_path / "backup.key")
    with run_cluster(tmp_path / "old", nodes=1, auth=True, backup_recipients=[recipient]) as old:
        asyncio.run(back_up(old.url, old.token, tmp_path / "backups"))

    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
    (tmp_path / "hosts.yml").write_text(yaml.safe_dump({"raftfs_backups": {"hosts": {"f1": here}}}))
    play = {
        "hosts": "all",
        "gather_facts": False,
        "vars_files": [str(ROLE / "defaults/main.yml"), str(ROLE / "vars/main.yml")],
        "tasks": [{"import_tasks": str(ROLE / "tasks/restore.yml")}],
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    lent = tmp_path / "lent"
    lent.mkdir()
    with run_cluster(tmp_path / "new", nodes=1, auth=True) as new, new.client() as root:
        given = {
            "raftfs_command": str(Path(sys.executable).with_name("raftfs")),
            "raftfs_environment": {"RAFTFS_ENDPOINTS": new.url},
            "raftfs_root_token": new.token.read_text().strip(),
            "raftfs_lent_token": str(lent / "token"),
            "raftfs_lent_identity": str(lent / "key"),
            "raftfs_restore_from": str(tmp_path / "backups"),
            "raftfs_restore_identity": str(tmp_path / "backup.key"),
        }
        process = start_playbook(tmp_path, str(tmp_path / "play.yml"), "--diff", "--extra-vars", json.dumps(given))
        output, _ = process.communicate(timeout=300)
        assert process.returncode == 0, output
        assert [one.name for one in root.admin.tokens.list()] == ["app"]
    assert "restored 1 credential (app)" in output
    assert "AGE-SECRET-KEY" not in output
    assert list(lent.iterdir()) == []
