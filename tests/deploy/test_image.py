"""The container image and the services of the Compose files, run without a container engine (``harness.image``)."""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
import yaml

from tests.deploy.harness.image import CONTAINERS_DIR, MACHINE_BY_SERVICE, ComposeProject, build, build_wheels

pytestmark = pytest.mark.deep

PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
MEMBER = "raftfs --endpoint https://localhost:7401 --cert /etc/raftfs/tls/node.crt --key /etc/raftfs/tls/node.key"
CLIENT = "raftfs --endpoint https://localhost:7400 --ca certs/ca.crt --token @me.token"
START_S_MAX = 120.0
PUT_OBJECT = (
    "import boto3; boto3.client('s3', endpoint_url='http://127.0.0.1:7410', aws_access_key_id='my_app', "
    "aws_secret_access_key='{0}').put_object(Bucket='uploads', Key='{0}', Body=b'kept')"
)
PLAIN_NODE = """id = "n1"
cluster_id = "plain"
data_dir = "/var/lib/raftfs"
members = [{ id = "n1", peer = "127.0.0.1:7411", url = "http://127.0.0.1:7401" }]
"""


def test_compose_services_retain_a_file_across_a_restart(fleet, tmp_path):
    """Uses the commands of ``docs/operations/containers.md``."""
    build_wheels(tmp_path / "wheels")
    image = build(fleet, tmp_path / "wheels")

    folder = tmp_path / "containers"
    shutil.copytree(CONTAINERS_DIR, folder)
    check_single_container(fleet, image, folder)
    # The mount point of node.toml stays in the image, so the containers without that file come first.
    check_node_without_variables(
        image, folder, "/etc/raftfs/own.toml", command=["node", "run", "-c", "/etc/raftfs/own.toml"]
    )
    check_node_without_variables(image, folder, "/etc/raftfs/node.toml")
    check_three_nodes(fleet, image, folder)


def check_single_container(fleet, image, folder):
    project = ComposeProject(image, folder, "compose.single.yaml")
    on_host = fleet.network.netns_exec_prefix(MACHINE_BY_SERVICE["raftfs"])
    try:
        for secret in ("first-secret", "second-secret"):
            project.variables = {"RAFTFS_S3_KEY": "my_app", "RAFTFS_S3_SECRET": secret}
            project.up()
            wait_until_healthy(project, image)
            subprocess.run([*on_host, sys.executable, "-c", PUT_OBJECT.format(secret)], check=True)
            assert project.execute("raftfs", "raftfs", "--token", "@token", "cat", "/uploads/first-secret") == "kept"
            assert project.down() == {"raftfs": 0}
    finally:
        project.down()


def check_node_without_variables(image, folder, config, **service):
    """The image's default health URL is that of a node, with the default command and with any other."""
    (folder / "plain.toml").write_text(PLAIN_NODE)
    service |= {"environment": {}, "volumes": ["plain:/var/lib/raftfs", f"./plain.toml:{config}:ro"]}
    (folder / "plain.yaml").write_text(yaml.safe_dump({"services": {"n1": service}}))
    project = ComposeProject(image, folder, "plain.yaml")
    try:
        project.up()
        wait_until_healthy(project, image)
        assert project.down() == {"n1": 0}
    finally:
        project.down()


def check_three_nodes(fleet, image, folder):
    run(folder, "raftfs certs ca certs")
    run(folder, "for name in n1 n2 n3 frontend; do raftfs certs issue certs $name --host localhost; done")
    run(folder, "chown 7400 certs/n?.key certs/frontend.key")
    project = ComposeProject(image, folder)
    on_host = fleet.network.netns_exec_prefix(MACHINE_BY_SERVICE["frontend"])
    try:
        project.up()
        wait_until_healthy(project, image)
        (folder / "me.token").write_text(project.execute("n1", *MEMBER.split(), "token", "create", "me", "admin:/"))
        run(folder, "chmod 600 me.token")
        run(folder, f"echo kept | {CLIENT} put - /kept.txt", *on_host)
        run(folder, f"{CLIENT} token create s3 admin:/ > s3.token && chown 7400 s3.token", *on_host)
        project.variables = {"RAFTFS_S3_SECRET": "first-secret"}
        assert "key app: create" in project.execute("apply", *project.command_of("apply"))
        assert set(project.down().values()) == {0}

        project.up()
        wait_until_healthy(project, image)
        assert run(folder, f"{CLIENT} cat /kept.txt", *on_host) == "kept\n"
    finally:
        project.down()


def run(folder, command, *inside):
    """Run a shell command on the host, or in a network namespace, and return its output."""
    environment = os.environ | {"PATH": PATH}
    words = [*inside, "sh", "-c", command]
    return subprocess.run(words, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout


def wait_until_healthy(project, image):
    end = time.monotonic() + START_S_MAX
    for name in project.default_services:
        while True:
            try:
                project.execute(name, *image.commands["HEALTHCHECK"])
                break
            except subprocess.CalledProcessError as error:
                if time.monotonic() > end:
                    pytest.fail(error.stderr + project.log(name))
                time.sleep(0.5)
