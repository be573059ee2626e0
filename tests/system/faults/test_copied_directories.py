"""Real nodes on outdated data directories: a restored backup, a clone, and a member that missed membership changes."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.ports import HOST, free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.cli.commands.admin.doctor_reports import wait_for_findings
from tests.support.clusters import run_cluster, status_or_none, wait_caught_up, wait_until
from tests.support.http_requests import send


def metric(cluster: LocalCluster, node: str, series: str) -> float:
    found = re.search(
        rf"^{re.escape(series)} (\S+)$", send(cluster.url_of(node), "GET", "/metrics").body.decode(), re.M
    )
    assert found is not None
    return float(found[1])


@pytest.mark.deep
def test_restored_member_waits_for_the_dead_leader_and_a_clone_is_reported(tmp_path: Path) -> None:
    with run_cluster(tmp_path / "cluster") as cluster, cluster.client() as fs:
        fs.admin.cluster.wait()
        leader = cluster.leader()
        restored, third = (node for node in cluster.nodes if node != leader)
        cluster.stop(restored)
        image = shutil.copytree(cluster.data_dir(restored), tmp_path / "image")
        cluster.start(restored)
        fs.write("/on-all", b"1", ack="all")
        wait_caught_up(cluster)
        fs.write("/on-all", b"2", ack="all")
        cluster.stop(third)
        fs.write("/on-two", b"3" * 2**21)
        cluster.kill(restored)
        cluster.kill(leader)
        shutil.rmtree(cluster.data_dir(restored))
        shutil.copytree(image, cluster.data_dir(restored))

        cluster.start(third, wait=False)
        cluster.start(restored, wait=False)
        wait_until("the detection", lambda: "older copy of its data directory" in cluster.log_tail(restored, 100))
        cluster.start(leader, wait=False)
        cluster.wait_ready()
        fs.admin.cluster.wait()
        with cluster.client(cluster.url_of(restored)) as direct:
            assert direct.read("/on-two") == b"3" * 2**21
        times = {node: metric(cluster, node, "raftfs_rollback_timestamp_seconds") for node in cluster.nodes}
        assert [node for node, time_s in times.items() if time_s] == [restored]

        peer, client = free_ports(2)
        config = (
            (cluster.dir / restored / "raftfs.toml").read_text().replace(str(cluster.data_dir(restored)), str(image))
        )
        (tmp_path / "clone.toml").write_text(
            f'peer_listen = "{HOST}:{peer}"\nclient_listen = "{HOST}:{client}"\n{config}'
        )
        command = [*raftfs_command(), "node", "run", "--config", str(tmp_path / "clone.toml")]
        with subprocess.Popen(command, env=raftfs_environment(), stderr=subprocess.DEVNULL) as clone:
            try:
                wait_for_findings(cluster, "clone", [restored])
                wait_until("the metric", lambda: metric(cluster, third, f'raftfs_member_cloned{{member="{restored}"}}'))
                fs.write("/beside-the-clone", b"4", ack="all")
            finally:
                clone.kill()


@pytest.mark.deep
def test_member_that_missed_the_replacement_of_all_others_gives_working_advice(tmp_path: Path) -> None:
    with run_cluster(tmp_path / "cluster") as cluster:
        wait_caught_up(cluster)
        config = cluster.dir / "n3" / "raftfs.toml"
        old = shutil.copy(config, tmp_path / "old.toml")
        cluster.stop("n3")
        new = [cluster.grow(), cluster.grow()]
        with cluster.client(*map(cluster.url_of, ["n1", "n2", *new])) as fs:
            for name in new:
                fs.admin.cluster.add(name, cluster.peer(name), cluster.url_of(name))
                fs.admin.cluster.wait(away=["n3"])
            for name in ("n1", "n2"):
                fs.admin.cluster.remove(name)
                cluster.stop(name)
            fs.write("/meanwhile", b"1")

            cluster.start(
                "n3", wait=False, program=["sh", "-c", f'cp {old} {config}; exec "$@"', "-", *raftfs_command()]
            )
            wait_until(
                "the advice", lambda: "n3 was offline while the membership changed" in cluster.log_tail("n3", 100)
            )
            status = wait_until("its HTTP API", lambda: status_or_none(cluster.url_of("n3")))
            checks = status["node"]["checks"]
            assert [check["ok"] for check in checks if check["name"] == "members"] == [False]
            command = [*raftfs_command(), "-e", cluster.url_of("n3"), "doctor"]
            doctor = subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, check=False)
            assert "configuration file" in " ".join(doctor.stdout.split())
            assert not re.search("raftfs (recover|cluster add)", doctor.stdout + cluster.log_tail("n3", 100))

            cluster.stop("n3")
            cluster.start("n3")  # with a configuration file that lists the new members
            fs.admin.cluster.wait()
        with cluster.client(cluster.url_of("n3")) as direct:
            assert direct.read("/meanwhile") == b"1"
