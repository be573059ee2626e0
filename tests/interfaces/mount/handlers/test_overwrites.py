"""Opening a file with O_TRUNC and writing it makes a single version."""

import os
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import SharedDirectory

needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root may create namespaces")

# Each command, and what it leaves in the file.
REDIRECTIONS = {
    "printf newer > file": b"newer",
    "env printf newer > file; :": b"newer",
    "env printf newer 2> file >&2": b"newer",
    "printf newer > file 2> file": b"newer",
    "exec 3> file; printf newer >&3": b"newer",
    "exec 7> file; env printf newer >&7; :": b"newer",
    "{ env true; env printf newer; } > file": b"newer",
    "exec 3>> file; printf newer > file": b"newer",
    ": > file": b"",
    "env true > file": b"",
    "truncate -s 0 file": b"",
}
# Commands that overwrite $1/file through $2, in their own mount namespace.
CONTAINERS = {
    "directory": 'mount --bind "$1" "$2"; printf newer > "$2/file"',
    "root": 'mount --bind "$1/.." "$2"; printf newer > "$2/${1##*/}/file"',
    "single file": ': > "$2/name"; mount --bind "$1/file" "$2/name"; printf newer > "$2/name"',
    "PID namespace": """mount --bind "$1" "$2"; unshare -pf --mount-proc sh -c 'printf newer > "$0/file"' "$2" """,
    "chroot": """mount --rbind / "$2"; mount --bind "$1" "$2/mnt"; chroot "$2" sh -c 'printf newer > /mnt/file'""",
    "other user": """cd "$1"; chmod 666 file; setpriv --reuid 1000 sh -c 'printf newer > file'""",
}


def version_sizes(place: SharedDirectory, name: str) -> list[int]:
    return [version.size for version in place.fs.history.list(f"{place.path}/{name}").versions]


@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_APPEND])
def test_other_machines_see_the_old_contents_until_the_new_ones_are_saved(place: SharedDirectory, flags: int) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    file = os.open(place.here / "file", flags | os.O_TRUNC)
    try:
        assert os.fstat(file).st_size == 0
        assert (place.there / "file").read_bytes() == b"old"
        os.write(file, b"newer")
    finally:
        os.close(file)
    assert (place.there / "file").read_bytes() == b"newer"
    assert version_sizes(place, "file") == [5, 3]


@pytest.mark.parametrize("shell", ["dash", "bash", "zsh -f +o multios", "busybox sh"])
def test_shell_redirection_makes_one_version(place: SharedDirectory, shell: str) -> None:
    if shutil.which(shell.split()[0]) is None:
        pytest.skip(f"{shell} is not installed")
    for number, (command, expected) in enumerate(REDIRECTIONS.items()):
        name = f"{number}/file"
        place.fs.write(f"{place.path}/{name}", b"old", parents=True)
        subprocess.run([*shell.split(), "-c", command], cwd=place.here / str(number), check=True)
        assert place.fs.read(f"{place.path}/{name}") == expected, command
        assert version_sizes(place, name) == [len(expected), 3], command


@needs_root
@pytest.mark.parametrize("container", CONTAINERS)
def test_redirection_in_a_container_makes_one_version(place: SharedDirectory, tmp_path: Path, container: str) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    subprocess.run(["unshare", "--mount", "sh", "-ec", CONTAINERS[container], "sh", place.here, tmp_path], check=True)
    assert place.fs.read(f"{place.path}/file") == b"newer"
    assert 0 not in version_sizes(place, "file")


@pytest.mark.parametrize("before", [":", "exec 3>> file", "exec >> file", "exec 3< file", "exec 3>> {there}"])
def test_truncation_is_saved_while_other_handles_stay_open(place: SharedDirectory, before: str) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    script = before.format(there=shlex.quote(str(place.there / "file"))) + "; : > file; echo >&2; read line"
    with subprocess.Popen(["sh", "-c", script], cwd=place.here, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as shell:
        assert shell.stderr is not None
        assert shell.stderr.readline() == b"\n"
        assert place.fs.read(f"{place.path}/file") == b""


@pytest.mark.parametrize("other", ["earlier", "later", "other mount"])
def test_close_saves_a_truncation_despite_another_writable_handle(place: SharedDirectory, other: str) -> None:
    """The descriptor in the socket keeps the handle from being released, which would save the file too."""
    place.fs.write(f"{place.path}/file", b"old")
    others = (
        [] if other == "later" else [os.open((place.here if other == "earlier" else place.there) / "file", os.O_WRONLY)]
    )
    file = os.open(place.here / "file", os.O_WRONLY | os.O_TRUNC)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        socket.send_fds(ours, [b"x"], [file])
        if other == "later":
            others.append(os.open(place.here / "file", os.O_WRONLY))
        os.close(file)
        stored = place.fs.read(f"{place.path}/file")
    os.close(others[0])
    assert stored == b""


def test_output_of_a_subprocess_makes_one_version(place: SharedDirectory) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    with (place.here / "file").open("wb") as output:
        subprocess.run(["printf", "newer"], stdout=output, close_fds=False, check=True)
    assert version_sizes(place, "file") == [5, 3]


def test_execve_can_close_an_emptied_file(place: SharedDirectory) -> None:
    """Meanwhile, older kernels hold a lock that reading some files in /proc requires."""
    place.fs.write(f"{place.path}/file", b"old")
    script = "import os; file = open('file', 'w'); os.dup2(file.fileno(), 1); os.execlp('printf', 'printf', 'newer')"
    subprocess.run([sys.executable, "-c", script], cwd=place.here, check=True)
    assert place.fs.read(f"{place.path}/file") == b"newer"


@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDONLY])
def test_close_saves_a_truncation_without_data(place: SharedDirectory, flags: int) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    os.close(os.open(place.here / "file", flags | os.O_TRUNC))
    assert version_sizes(place, "file") == [0, 3]
