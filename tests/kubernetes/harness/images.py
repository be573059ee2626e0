"""Writes container images as OCI archives, for ``ctr images import``."""

import hashlib
import json
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import raftfs
from tests.deploy.harness import image
from tests.deploy.harness.fleet import Fleet
from tests.kubernetes.harness import programs
from tests.support import releases

REPOSITORY: Final = "localhost/raftfs"
TAG: Final = raftfs.__version__
"""The tag that the chart uses by default."""
RESTIC: Final = "localhost/restic:test"
NEXT_TAG: Final = "next"
PREVIOUS_TAG: Final = "previous"
"""Not the version of the last release, which this checkout has too until its own release."""
_OPAQUE: Final = ".wh..wh..opq"
"""In a layer, this file hides what lower layers have in its directory."""
_MEDIA_TYPE: Final = "application/vnd.oci.image.{}"


@dataclass(frozen=True)
class Image:
    """The descriptors of an image's layers, and the settings of its process."""

    layers: list[dict[str, Any]]
    settings: dict[str, Any]


class ImageArchive:
    """An OCI image layout in ``folder``."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._blobs = folder, folder / "blobs/sha256"
        self._manifests: list[dict[str, Any]] = []
        self._blobs.mkdir(parents=True)
        (folder / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')

    def add(self, name: str, root: Path, base: Image) -> Image:
        """Add the image ``name``, which is ``base`` with the files of ``root`` on top."""
        subprocess.run(["tar", "--numeric-owner", "-C", root, "-cf", self.folder / "new", "."], check=True)
        layers = [*base.layers, self._store_new("layer.v1.tar")]
        architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
        rootfs = {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]}
        config = {"architecture": architecture, "os": "linux", "config": base.settings, "rootfs": rootfs}
        manifest = {"schemaVersion": 2, "config": self._store_json("config", config), "layers": layers}
        self._manifests.append(self._store_json("manifest", manifest))
        self._manifests[-1]["annotations"] = {"io.containerd.image.name": name}
        (self.folder / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": self._manifests}))
        return Image(layers, base.settings)

    def _store_json(self, kind: str, value: dict[str, Any]) -> dict[str, Any]:
        (self.folder / "new").write_text(json.dumps(value))
        return self._store_new(f"{kind}.v1+json")

    def _store_new(self, kind: str) -> dict[str, Any]:
        with (self.folder / "new").open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        size = (self.folder / "new").rename(self._blobs / digest).stat().st_size
        return {"mediaType": _MEDIA_TYPE.format(kind), "digest": f"sha256:{digest}", "size": size}


def add_pause(archive: ImageArchive, name: str) -> None:
    """Add the image of the process that holds a pod's namespaces."""
    with tempfile.TemporaryDirectory() as root:
        Path(root).chmod(0o755)
        shutil.copy(programs.find("busybox"), root)
        archive.add(name, Path(root), Image([], {"Entrypoint": ["/busybox", "sleep", "inf"]}))


def add_restic(archive: ImageArchive) -> None:
    """Add an image for the off-site step of backups, which has only restic, flock and a shell."""
    with tempfile.TemporaryDirectory() as root:
        Path(root).chmod(0o755)
        folder = Path(root, "bin")
        folder.mkdir()
        for program in ("busybox", "flock", "restic"):
            shutil.copy(programs.find(program), folder)
        (folder / "sh").symlink_to("busybox")
        libraries = re.findall(r"/\S+", subprocess.check_output(["ldd", programs.find("flock")], text=True))
        subprocess.run(["cp", "--parents", "--dereference", *libraries, root], check=True)
        archive.add(RESTIC, Path(root), Image([], {"Entrypoint": ["restic"], "Env": ["PATH=/bin"]}))


def add_raftfs(archive: ImageArchive, tag: str) -> Image:
    """Add the image that the steps of the Containerfile produce."""
    fleet = Fleet(["n1"])  # never booted
    try:
        image.build_wheels(fleet.folder / "wheels")
        stage = image.build(fleet, fleet.folder / "wheels")
        settings = {
            "User": stage.user,
            "WorkingDir": stage.workdir,
            "Env": [f"{key}={value}" for key, value in stage.environment.items()],
            "Entrypoint": stage.commands["ENTRYPOINT"],
            "Cmd": stage.commands["CMD"],
        }
        return archive.add(f"{REPOSITORY}:{tag}", stage.root, Image([], settings))
    finally:
        fleet.close()


def add_release(archive: ImageArchive, tag: str, packages: Path, base: Image) -> None:
    """Add an image in which the Python packages in the directory ``packages`` replace those of ``base``."""
    with tempfile.TemporaryDirectory() as root:
        Path(root).chmod(0o755)
        target = Path(root, "opt/raftfs/lib/python{}.{}/site-packages".format(*sys.version_info))
        shutil.copytree(packages, target)
        subprocess.run([sys.executable, "-m", "compileall", "-q", "-s", root, "-p", "/", target], check=True)
        for package in list(target.iterdir()):
            (package / _OPAQUE).touch()
        archive.add(f"{REPOSITORY}:{tag}", Path(root), base)


def add_previous_release(archive: ImageArchive, folder: Path, base: Image) -> None:
    """Add an image with the code of the last release, and the dependencies of ``base``."""
    add_release(archive, PREVIOUS_TAG, releases.extract_release(releases.PREVIOUS, folder).folder, base)
