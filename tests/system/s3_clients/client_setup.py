"""Configures and runs third-party clients, and reads the files that they transferred."""

import importlib.util
from pathlib import Path

from raftfs import Client
from tests.support.host_resources import skip_unsupported
from tests.system.s3_clients.conftest import FILES, Shell


def local_files(directory: Path) -> dict[str, bytes]:
    return {str(file.relative_to(directory)): file.read_bytes() for file in directory.rglob("*") if file.is_file()}


def stored_files(fs: Client, directory: str) -> dict[str, bytes]:
    """Return the files below a directory, read without S3."""
    files = [entry.path for entry in fs.glob(f"{directory}/**") if entry.type == "file"]
    return {path.removeprefix(f"{directory}/"): fs.read(path) for path in files}


def modes_and_mtimes(directory: Path) -> set[tuple[int, int]]:
    return {(found.st_mode & 0o777, int(found.st_mtime)) for found in ((directory / name).stat() for name in FILES)}


def run_python(run: Shell, package: str, job: str = "") -> str:
    if importlib.util.find_spec(package) is None:
        skip_unsupported(f"{package} is not installed: `make test-clients` installs it")
    return run(f'python "$JOBS/{job or package}_job.py"')


def use_s3cmd(run: Shell) -> None:
    found = run.environment
    host = found["AWS_ENDPOINT_URL"].removeprefix("http://")
    (run.directory / ".s3cfg").write_text(
        f"[default]\naccess_key = {found['AWS_ACCESS_KEY_ID']}\nsecret_key = {found['AWS_SECRET_ACCESS_KEY']}\n"
        f"host_base = {host}\nhost_bucket = {host}\nuse_https = False\nmultipart_chunk_size_mb = 5\n"
    )


def use_mc(run: Shell) -> None:
    """Define mc's alias ``r`` for the gateway."""
    if "MinIO" not in run("mc --version"):  # Midnight Commander has the same name
        skip_unsupported("MinIO's mc is not installed: scripts/clients.sh needs micromamba")
    found = run.environment
    credentials = f"{found['AWS_ACCESS_KEY_ID']}:{found['AWS_SECRET_ACCESS_KEY']}"
    found["MC_HOST_r"] = found["AWS_ENDPOINT_URL"].replace("://", f"://{credentials}@")
