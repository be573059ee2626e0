"""Runs the configurations of docs/how-to/smb-sftp.md in real Samba and OpenSSH servers, over a mount."""

import grp
import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs.testing.ports import free_ports, is_port_free
from tests.docs.conftest import code_blocks
from tests.interfaces.mount.conftest import SharedDirectory
from tests.support.clusters import wait_until
from tests.support.host_resources import MIB, skip_unsupported
from tests.support.repository import ROOT


def documented(language: str) -> str:
    page = (ROOT / "docs" / "how-to" / "smb-sftp.md").read_text()
    (text,) = (block.text for block in code_blocks(page) if block.language == language)
    return text


def require_server(name: str) -> str:
    program = shutil.which(name, path="/usr/sbin:/usr/bin")
    if program is None or os.geteuid() != 0:
        skip_unsupported(f"a recipe that needs root and {name}")
    return program


def run(*command: str | Path, cwd: Path, input: str = "") -> str:
    done = subprocess.run(command, cwd=cwd, input=input, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    return done.stdout


@pytest.fixture
def smbclient(place: SharedDirectory, tmp_path: Path) -> Iterator[list[str]]:
    """Run Samba on loopback, and yield the command that connects to its share."""
    smbd, (port,), config = require_server("smbd"), free_ports(1), tmp_path / "smb.conf"
    directories = (
        "private dir",
        "lock directory",
        "state directory",
        "cache directory",
        "pid directory",
        "ncalrpc dir",
    )
    config.write_text(
        f"[global]\ninterfaces = 127.0.0.1\nbind interfaces only = yes\nsmb ports = {port}\nload printers = no\n"
        + "".join(f"{name} = {tmp_path}/samba\n" for name in directories)
        + documented("ini").replace("/mnt/team", str(place.here))
    )
    (tmp_path / "samba").mkdir()
    run("smbpasswd", "-c", config, "-s", "-a", "root", cwd=tmp_path, input="secret\nsecret\n")
    # If its standard input is a pipe, smbd exits when the pipe is closed.
    command = [smbd, "--foreground", "--debug-stdout", "--configfile", str(config)]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as server:
        wait_until("Samba to listen", lambda: server.poll() is not None or not is_port_free(port))
        yield ["smbclient", "//127.0.0.1/team", "-s", str(config), "-p", str(port), "-U", "root%secret", "-c"]


def test_samba_serves_a_mount(smbclient: list[str], place: SharedDirectory, tmp_path: Path) -> None:
    content = os.urandom(5 * MIB)
    (tmp_path / "large").write_bytes(content)
    (tmp_path / "small").write_bytes(b"replaced")
    place.fs.write(f"{place.path}/from S3.txt", b"written elsewhere")
    steps = (
        "mkdir Büro; put large Büro/a; rename Büro/a Büro/b; put large c; put small c; setmode c +h; "
        'put small d; del d; get "from S3.txt" fetched; allinfo c'
    )
    assert "attributes: HA" in run(*smbclient, steps, cwd=tmp_path)
    assert place.fs.read(f"{place.path}/Büro/b") == content
    assert place.fs.read(f"{place.path}/c") == b"replaced"
    assert sorted(os.listdir(place.there)) == ["Büro", "c", "from S3.txt"]
    assert (tmp_path / "fetched").read_bytes() == b"written elsewhere"


def test_openssh_serves_a_mount(place: SharedDirectory, tmp_path: Path) -> None:
    sshd, group = require_server("sshd"), grp.getgrgid(0).gr_name
    for name in ("host-key", "user-key"):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", name, cwd=tmp_path)
    (tmp_path / "sshd_config").write_text(
        f"HostKey {tmp_path}/host-key\nAuthorizedKeysFile {tmp_path}/user-key.pub\nStrictModes no\nUsePAM yes\n"
        "Subsystem sftp internal-sftp\n" + documented("text").replace("Group sftp", f"Group {group}")
    )
    # The server talks over its standard input, and sees the mount at the documented path in its own mount namespace.
    (tmp_path / "server").write_text(
        f"mount -t tmpfs -o mode=755 tmpfs /mnt; mount -t tmpfs -o mode=755 tmpfs /run; mkdir /mnt/team /run/sshd\n"
        f"mount --bind {shlex.quote(str(place.here))} /mnt/team\n{documented('sh').replace('sftp', group)}"
        f"exec {sshd} -i -e -f {tmp_path}/sshd_config"
    )
    content = os.urandom(5 * MIB)
    (tmp_path / "large").write_bytes(content)
    place.fs.write(f"{place.path}/report", b"written elsewhere")
    options = "ProxyCommand=unshare --mount sh -e server", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"
    run(
        "sftp",
        "-F",
        "none",
        "-i",
        "user-key",
        *(f"-o{option}" for option in options),
        "-b",
        "-",
        "root@localhost",
        cwd=tmp_path,
        input="put -p large /incoming/part\nrename /incoming/part /incoming/done\nget /report fetched\n",
    )
    assert place.fs.read(f"{place.path}/incoming/done") == content
    assert os.listdir(place.there / "incoming") == ["done"]
    assert (tmp_path / "fetched").read_bytes() == b"written elsewhere"
