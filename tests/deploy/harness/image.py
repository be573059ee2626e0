"""Builds an image from the Containerfile in ``deploy/containers``, and runs the services of a Compose file. Both use
systemd-nspawn, because there may be no container engine.

The base image is not Docker's ``python``, but the machines' Debian with the Python of ``scripts/runtime.sh``.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from string import Template
from typing import Any, Final

import yaml

from tests.deploy.harness.fleet import TOOL, Fleet, nspawn_command
from tests.deploy.harness.wheels import ROOT

CONTAINERS_DIR: Final = ROOT / "deploy/containers"
MACHINE_BY_SERVICE: Final = {"n1": "n1", "n2": "n2", "n3": "n3", "frontend": "f1", "apply": "f1", "raftfs": "f1"}
"""Each service uses the network of this machine of the fleet."""
_STOP_S_MAX: Final = 30.0
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class ImageStage:
    """A stage of the Containerfile: its files, and the settings of its processes."""

    def __init__(self, fleet: Fleet, name: str, python: Path) -> None:
        self.fleet, self.name = fleet, name
        self.workdir, self.user = "/", "root"
        self.environment = {"PATH": _PATH}
        self.commands: dict[str, list[str]] = {}
        """The arguments of ENTRYPOINT, CMD and HEALTHCHECK."""
        upper, work, self.root = (fleet.folder / "images" / name / part for part in ("upper", "work", "root"))
        for part in (upper, work, self.root):
            part.mkdir(parents=True)
        layers = f"lowerdir={fleet.rootfs},upperdir={upper},workdir={work}"
        subprocess.run(["mount", "-t", "overlay", "-o", layers, "overlay", self.root], check=True)
        shutil.copytree(python, self.root / "usr/local", symlinks=True, dirs_exist_ok=True)
        (self.root / "var/lib/raftfs").rmdir()  # the mount point of the fleet's data disks

    def command(self, name: str, options: list[str], words: list[str]) -> list[str]:
        """Return the command that runs ``words`` in a container of this image."""
        settings = [f"--setenv={key}={value}" for key, value in self.environment.items()]
        options = [f"--user={self.user}", f"--chdir={self.workdir}", *settings, *options]
        # Disable what nspawn provides but an engine does not: a private /tmp and a notification socket.
        words = ["env", "--unset=NOTIFY_SOCKET", *words]
        command = nspawn_command(f"{TOOL.prefix}-{self.fleet.run}-{name}", self.root, *options, *words)
        return ["env", "SYSTEMD_NSPAWN_TMPFS_TMP=0", *command]


def build_wheels(folder: Path) -> None:
    """Put the wheels into ``folder`` that pip needs in the steps of the Containerfile."""
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    constraints = ROOT / "deploy/roles/raftfs/files/constraints.txt"
    options = ["--use-pep517", "--constraint", constraints, "--wheel-dir", folder]
    subprocess.run([*pip, "wheel", *options, f"{ROOT}[csi]", "hatchling"], check=True)


def build(fleet: Fleet, wheels: Path) -> ImageStage:
    """Execute all steps of the Containerfile, and return the last stage. pip installs from ``wheels``."""
    python = fleet.folder / "python"
    subprocess.run([ROOT / "scripts/runtime.sh", python], check=True)
    stages: dict[str, ImageStage] = {}
    text = re.sub(r"^\s*#.*\n", "", (CONTAINERS_DIR / "Containerfile").read_text(), flags=re.MULTILINE)
    for line in filter(None, text.replace("\\\n", " ").splitlines()):
        step, _, rest = line.partition(" ")
        match step:
            case "FROM":
                name = rest.partition(" AS ")[2] or "last"
                image = stages[name] = ImageStage(fleet, name, python)
            case "RUN":
                offline = [f"--bind-ro={wheels}:/wheels", "--setenv=PIP_NO_INDEX=1", "--setenv=PIP_FIND_LINKS=/wheels"]
                words = ["/bin/sh", "-c", rest]
                subprocess.run(image.command("build", ["--private-network", *offline], words), check=True, timeout=600)
            case "COPY":
                _copy(image, stages, rest.split())
            case "ENV":
                pairs = [word.partition("=") for word in shlex.split(rest)]
                image.environment |= {key: Template(value).substitute(image.environment) for key, _, value in pairs}
            case "WORKDIR":
                image.workdir = rest
                (image.root / rest[1:]).mkdir(parents=True, exist_ok=True)
            case "USER":
                image.user = rest.partition(":")[0]
            case "HEALTHCHECK" | "ENTRYPOINT" | "CMD":
                image.commands[step] = json.loads(rest[rest.index("[") :])
            case "VOLUME" | "EXPOSE" | "STOPSIGNAL":
                pass  # compose.yaml has the volumes and ports, and SIGTERM is the usual signal
            case _:
                raise ValueError(f"a step that this does not know: {line}")
    return image


def _copy(image: ImageStage, stages: dict[str, ImageStage], words: list[str]) -> None:
    source = ROOT
    if words[0].startswith("--from="):
        source = stages[words.pop(0).removeprefix("--from=")].root
    *names, target = words
    into = image.root / os.path.join(image.workdir, target)[1:]
    for name in names:
        path = source / name.lstrip("/")
        if path.is_dir():  # COPY copies the contents, not the directory itself
            shutil.copytree(path, into, symlinks=True, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(path, into)


class ComposeProject:
    """The services of the Compose file ``file``. ``folder`` contains that file, and the certificates in ``certs/``."""

    def __init__(self, image: ImageStage, folder: Path, file: str = "compose.yaml") -> None:
        self._image, self._folder = image, folder
        self._services: dict[str, Any] = yaml.safe_load((folder / file).read_text())["services"]
        self.default_services = [name for name, service in self._services.items() if "profiles" not in service]
        self.variables: dict[str, str] = {}
        """The values for ``${NAME}`` in the services' environments."""
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        machines = image.fleet.machines
        names = [f"{machines[place].address} {name}\n" for name, place in MACHINE_BY_SERVICE.items()]
        (folder / "hosts").write_text("".join(["127.0.0.1 localhost\n", *names]))

    def up(self) -> None:
        """Start all services that have no profile."""
        for name in self.default_services:
            command = self.command_of(name)
            with (self._folder / f"{name}.log").open("ab") as log:
                self._running[name] = subprocess.Popen(
                    self._command(name, name, command), stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )

    def command_of(self, name: str) -> list[str]:
        words = self._image.commands
        return [*words["ENTRYPOINT"], *self._services[name].get("command", words["CMD"])]

    def down(self) -> dict[str, int]:
        """Stop all services, and return their exit codes."""
        for process in self._running.values():
            process.terminate()
        return {name: process.wait(_STOP_S_MAX) for name, process in self._running.items()}

    def log(self, name: str) -> str:
        return (self._folder / f"{name}.log").read_text()

    def execute(self, name: str, *words: str) -> str:
        """Run a command in a container with the same files and network as a service, and return its output. May raise
        subprocess.CalledProcessError."""
        command = self._command(name, f"{name}-too", list(words))
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def _command(self, name: str, container: str, words: list[str]) -> list[str]:
        service, fleet = self._services[name], self._image.fleet
        options = [f"--network-namespace-path=/run/netns/{fleet.network.namespace_name(MACHINE_BY_SERVICE[name])}"]
        options += ["--read-only", "--drop-capability=all", "--no-new-privileges=yes", "--kill-signal=SIGTERM"]
        for key, text in service["environment"].items():
            value = re.sub(r"\$\{(\w+).*\}", lambda found: self.variables[found[1]], text)
            options.append(f"--setenv={key}={value}")
        for volume in ("./hosts:/etc/hosts:ro", *service["volumes"]):
            if ":" not in volume:  # an anonymous volume
                options.append(f"--tmpfs={volume}:mode=1777")
                continue
            source, target, *read_only = volume.split(":")
            path, inside = self._folder / source, self._image.root / target[1:]
            if read_only:
                inside.parent.mkdir(parents=True, exist_ok=True)
                inside.touch()
            elif not path.exists():  # a new volume starts as a copy of the image's directory
                shutil.copytree(inside, path)
                os.chown(path, inside.stat().st_uid, inside.stat().st_gid)
            options.append(f"--bind{'-ro' if read_only else ''}={path}:{target}")
        return self._image.command(container, options, words)
