"""The package raftfs-client, built from a git URL and installed into an empty environment."""

import re
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

import raftfs
from raftfs.common.client_only import SERVER_PACKAGES
from raftfs.testing import LocalCluster
from tests.support import releases
from tests.support.repository import ROOT, import_contracts
from tests.system.install.clean_environment import CLEAN_ENV, run

APPLICATION = """
import importlib.util, raftfs
from raftfs.common.client_only import SERVER_LIBRARIES

assert not [name for name in SERVER_LIBRARIES if importlib.util.find_spec(name)]
large = bytes(range(256)) * 40_000
with raftfs.connect() as fs:
    with fs.open("/large", "wb") as file:
        file.write(large)
    assert fs.read("/large") == large
    with fs.transaction() as tx:
        tx.write("/small", b"from the client")
"""

IMPORT_EVERYTHING = """
import importlib, pkgutil, raftfs, raftfs_cli
from raftfs.common.client_only import SERVER_PACKAGES

for package in (raftfs, raftfs_cli):
    for module in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        try:
            if not module.name.endswith("__main__"):
                importlib.import_module(module.name)
        except ModuleNotFoundError as error:
            if error.name in SERVER_PACKAGES:
                print(module.name)
"""

INTEGRATIONS = """
import django, fsspec
from django.conf import settings
from django.core.files.base import ContentFile
from django.core.files.storage import default_storage

settings.configure(STORAGES={"default": {"BACKEND": "raftfs.django.Storage"}})
django.setup()
name = default_storage.save("django.txt", ContentFile(b"from Django"))

def test_fsspec_reads_what_django_wrote():
    with fsspec.open(f"raftfs:///{name}") as file:
        assert file.read() == b"from Django"
"""

ADVICE = "uninstall raftfs-client, and install the package raftfs"
PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
UV_PIP = (sys.executable, "-m", "uv", "--quiet", "pip")  # pip takes half a minute for each installation


class Environment:
    """A new virtual environment."""

    def __init__(self, folder: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", folder)
        self.python = folder / "bin/python"
        self.raftfs = folder / "bin/raftfs"

    def install(self, *packages: object) -> None:
        run(*UV_PIP, "install", "--python", self.python, *packages)

    def uninstall(self, *names: str) -> None:
        run(*UV_PIP, "uninstall", "--python", self.python, *names)

    def check_client(self) -> None:
        run(self.python, "-I", "-c", "from raftfs import AsyncClient, connect")
        run(self.raftfs, "--version")

    def check_server(self) -> None:
        run(self.python, "-I", "-c", "from raftfs import LocalCluster, Node")


def build(source: object, folder: Path) -> Path:
    run(*PIP, "wheel", "--no-deps", "--wheel-dir", folder, source)
    (wheel,) = folder.glob("*.whl")
    return wheel


@pytest.fixture(scope="module")
def client_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if not (ROOT / ".git").exists():
        pytest.skip("installs from the repository, which is not here")
    return build(f"git+file://{ROOT}#subdirectory=deploy/client", tmp_path_factory.mktemp("client-wheel"))


@pytest.fixture(scope="module")
def full_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(f"git+file://{ROOT}", tmp_path_factory.mktemp("full-wheel"))


def extract_source(format: int, folder: Path) -> Path:
    releases.extract_files(format, folder, "raftfs", "cli", "deploy/client", "pyproject.toml", "README.md", "LICENSE")
    return folder


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source of the last release with another version number, which this checkout gets only when it is released."""
    format = max(format for format, name in releases.released_formats().items() if name != raftfs.__version__)
    return extract_source(format, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def programs(client_wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of programs of an environment that has the client with its extras, and pytest."""
    environment = Environment(tmp_path_factory.mktemp("client"))
    environment.install(f"{client_wheel}[django,fsspec]", "pytest")
    return environment.python.parent


def fail(*command: object) -> str:
    done = subprocess.run([*map(str, command)], env=CLEAN_ENV, capture_output=True, text=True, check=False)
    assert done.returncode
    return done.stdout + done.stderr


def test_library_and_commands_work_over_tls(programs: Path, tmp_path: Path) -> None:
    with LocalCluster(nodes=1, dir=tmp_path / "cluster", tls=True, auth=True) as cluster:
        run(programs / "python", "-I", "-c", APPLICATION, **cluster.environment)
        assert run(programs / "raftfs", "cat", "/small", **cluster.environment) == "from the client"
        run(programs / "raftfs", "sync", "raftfs:/", tmp_path / "copy", **cluster.environment)
        assert (tmp_path / "copy/small").read_text() == "from the client"
        assert "n1" in run(programs / "raftfs", "cluster", "status", **cluster.environment)
        (tmp_path / "test_integrations.py").write_text(INTEGRATIONS)
        run(programs / "pytest", "-p", "raftfs.pytest_plugin", tmp_path / "test_integrations.py", **cluster.environment)
    assert "backup" in run(programs / "raftfs", "help", "all")


def test_wheel_has_all_modules_except_those_of_the_server_packages(client_wheel: Path) -> None:
    in_git = run("git", "-C", ROOT, "ls-tree", "-r", "--name-only", "HEAD", "raftfs", "cli").splitlines()
    left_out = tuple(package.replace(".", "/") + "/" for package in SERVER_PACKAGES)
    expected = {re.sub("^cli/", "raftfs_cli/", name) for name in in_git if not name.startswith(left_out)}
    with zipfile.ZipFile(client_wheel) as wheel:
        assert {name for name in wheel.namelist() if ".dist-info/" not in name} == expected


def test_commands_import_the_server_packages_only_when_they_run(programs: Path) -> None:
    # The import contract "client-package" lets the commands import them, and cannot tell when they do.
    failing = run(programs / "python", "-I", "-c", IMPORT_EVERYTHING).split()
    needs_server = ("raftfs.migration", "raftfs.copying.migration", "raftfs_cli.provisioning.")
    assert [name for name in failing if not name.startswith(needs_server)] == []


def test_server_features_name_the_full_package(programs: Path, tmp_path: Path) -> None:
    assert ADVICE in fail(programs / "raftfs", "dev", "up", "--dir", tmp_path / "dev")
    assert ADVICE in fail(programs / "raftfs", "node", "run", "-c", tmp_path / "node.toml")
    assert ADVICE in fail(programs / "raftfs", "cluster", "fsck", "--data-dir", tmp_path)
    assert ADVICE in fail(programs / "raftfs", "s3", "run")
    for statement in ("from raftfs import Node", "import raftfs.testing", "import raftfs.server.node"):
        assert ADVICE in fail(programs / "python", "-I", "-c", statement)
    (tmp_path / "test_fixture.py").write_text("def test_fixture(raftfs_client): pass")
    assert ADVICE in fail(programs / "pytest", "-p", "raftfs.pytest_plugin", tmp_path / "test_fixture.py")


@pytest.mark.deep
def test_client_is_upgraded_and_exchanged_for_the_full_package(
    client_wheel: Path, full_wheel: Path, tmp_path: Path
) -> None:
    source = extract_source(6, tmp_path / "source")  # the last release whose client package included the server
    environment = Environment(tmp_path / "environment")
    environment.install(build(source / "deploy/client", tmp_path / "wheel"))
    run(environment.python, "-I", "-c", "import raftfs.server")  # leaves compiled files, which no installer knows
    environment.install(client_wheel)
    environment.check_client()
    assert ADVICE in fail(environment.python, "-I", "-c", "import raftfs.server")

    environment.uninstall("raftfs-client")
    environment.install(full_wheel)
    environment.check_server()

    environment.uninstall("raftfs")
    environment.install(client_wheel)
    environment.check_client()
    assert ADVICE in fail(environment.python, "-I", "-c", "from raftfs import Node")


@pytest.mark.deep
@pytest.mark.parametrize("client_first", [True, False])
def test_both_packages_of_one_version_work_together(
    client_wheel: Path, full_wheel: Path, client_first: bool, tmp_path: Path
) -> None:
    environment = Environment(tmp_path)
    for wheel in (client_wheel, full_wheel) if client_first else (full_wheel, client_wheel):
        environment.install(wheel)
    environment.check_client()
    environment.check_server()

    # Removing one deletes the shared files. No server starts from the rest, and the manual's repair works.
    environment.uninstall("raftfs-client")
    assert "ImportError" in fail(environment.python, "-I", "-c", "from raftfs import Node")
    environment.uninstall("raftfs", "raftfs-client")
    environment.install(full_wheel)
    environment.check_server()


def test_server_does_not_run_on_a_mixture_of_versions(client_wheel: Path, released: Path, tmp_path: Path) -> None:
    environment = Environment(tmp_path / "environment")
    environment.install(build(released, tmp_path / "wheel"))
    environment.install(client_wheel)
    environment.check_client()
    assert "uninstall both" in fail(environment.raftfs, "node", "run", "-c", tmp_path / "node.toml")
    assert "uninstall both" in fail(environment.python, "-I", "-c", "from raftfs import Node")


def test_unusable_certificate_is_named(programs: Path, tmp_path: Path) -> None:
    ca = tmp_path / "ca.crt"
    command = (programs / "raftfs", "--endpoint", "https://127.0.0.1:1", "--ca", ca, "stat", "/")
    assert f"{ca} does not exist" in fail(*command)
    ca.write_text("no certificate")
    assert f"ca {ca} must contain PEM certificates" in fail(*command)


def test_import_contract_protects_the_packages_that_are_left_out() -> None:
    contract = import_contracts()["client-package"]
    assert set(contract["protected_modules"].split()) == SERVER_PACKAGES


def test_requirements_are_those_of_the_full_package() -> None:
    full = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    client = tomllib.loads((ROOT / "deploy/client/pyproject.toml").read_text())["project"]
    assert {*client["dependencies"]} < {*full["dependencies"]}
    assert client["requires-python"] == full["requires-python"]
    for table in ("optional-dependencies", "entry-points", "scripts"):
        assert client[table].items() <= full[table].items()
