"""Three copies of the example application, set up as the embedding guide says, and run as the operating guides say."""

import os
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.embedded.guide import Reader, node_pid

pytestmark = pytest.mark.cluster

HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
SCREEN_LINES = 25


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    with closing(Reader(tmp_path)) as reader:
        setup = reader.blocks("sh")[0]
        assert len(setup.splitlines()) <= SCREEN_LINES
        assert reader.run(setup).endswith("visit 1")
        wait_for_all(reader, "ok")
        yield reader


def start(reader: Reader, copies: str = "1 2 3") -> None:
    (command,) = (line for line in reader.blocks("sh")[0].splitlines() if line.endswith("&"))
    reader.run(f"for n in {copies}; do {command} done")


def wait_for_all(reader: Reader, text: str, status: int = 200) -> None:
    for host in HOSTS:
        reader.wait_for_health(text, host, status)


def test_application_survives_a_restore_a_move_and_a_failed_node(reader: Reader) -> None:
    assert [reader.visit(host) for host in HOSTS] == [2, 3, 4]
    assert "unauthorized" in reader.run("curl -s --cacert pki/ca.crt $RAFTFS_ENDPOINTS/v1/files/app/visits")
    reader.run("raftfs backup keygen backup.key > recipient.txt")
    reader.run("raftfs backup create nightly --recipient $(cat recipient.txt)")

    # docs/operations/backup.md, "Restore a cluster"
    reader.stop()
    reader.run("rm -r disks n?/app.token && sed -i '/^cluster_id/s/visits/restored/' n?/node.toml")
    start(reader)
    wait_for_all(reader, "app.token", 503)
    reader.run("raftfs backup restore nightly --identity backup.key")
    reader.run("for n in 1 2 3; do cp app.token n$n; done")
    wait_for_all(reader, "ok")
    assert [reader.visit(host) for host in HOSTS] == [5, 6, 7]

    # docs/operations/members.md, "Change a member's address"
    reader.stop()
    reader.run("sed -i s/127.0.0/127.0.1/g n?/node.toml && export RAFTFS_ENDPOINTS=https://127.0.1.1:7405")
    for n in (1, 2, 3):
        reader.run(f"raftfs certs issue pki n{n} --host 127.0.1.{n} --replace && cp pki/n{n}.* n{n}")
    start(reader)
    wait_for_all(reader, "ok")
    for n in (1, 2, 3):
        reader.run(f"raftfs cluster move n{n} --peer 127.0.1.{n}:7415 --url https://127.0.1.{n}:7405")
    assert "127.0.0." not in reader.run("raftfs cluster status --json")
    assert [reader.visit(host) for host in HOSTS] == [8, 9, 10]

    # A copy exits with its node, and the others continue.
    first, *_ = reader.servers()
    os.kill(node_pid(first), signal.SIGKILL)
    assert reader.exit_status(first) == 1
    assert [reader.visit(host) for host in HOSTS[1:]] == [11, 12]
    reader.stop()
    assert "Traceback" not in reader.logs()


@pytest.mark.deep
def test_copies_with_empty_directories_form_no_cluster(reader: Reader) -> None:
    reader.stop()
    reader.run("mv disks unmounted")
    start(reader)
    wait_for_all(reader, "restore a backup", 503)
    reader.run("! raftfs ls / --timeout 5")

    reader.stop()
    reader.run("rm -r disks && mv unmounted disks")
    start(reader)
    wait_for_all(reader, "ok")
    assert reader.visit() == 2


@pytest.mark.deep
def test_copy_with_a_lost_disk_waits_for_its_replacement(reader: Reader) -> None:
    *_, last = reader.servers()
    reader.run(f"kill {last} && wait {last} && rm -r disks/n3")
    start(reader, "3")
    reader.wait_for_health("cluster replace", HOSTS[2], 503)
    reader.run("raftfs cluster replace n3")
    wait_for_all(reader, "ok")
    assert reader.visit(HOSTS[2]) == 2


@pytest.mark.deep
def test_last_copy_recovers_from_the_loss_of_the_quorum(reader: Reader) -> None:
    reader.stop()
    reader.run("env -C n1 raftfs cluster recover --config node.toml --yes")
    start(reader, "1")
    reader.wait_for_health("ok")
    assert reader.visit() == 2
