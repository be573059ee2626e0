"""The cost per object of a backup, a restore, a standby's initial copy and an import, at two sizes."""

import asyncio
import random
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench import load, processes, servers
from bench.commands import Cost, time_command, time_raftfs
from bench.objects import Payload
from bench.results import Sample
from bench.run import Run, verify
from bench.signing import BUCKET, REGION
from bench.stores import S3Store
from raftfs import LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION

_OBJECT_BYTES: Final = 4096
_BASELINE_OBJECTS: Final = 2
_DIRECTORY_FILES: Final = 100
_CHECKED_FILES: Final = 50
_IMPORT: Final = "Import"
_RCLONE: Final = "`rclone sync`"


def measure(run: Run) -> None:
    run.result.versions |= {"MinIO": processes.version("minio"), "rclone": processes.version("rclone")}
    for _ in run.rounds():
        baseline = _measure_size(run, _BASELINE_OBJECTS)
        for objects in (run.options.copied, 10 * run.options.copied):
            column = f"{objects:,} objects"
            costs = _measure_size(run, objects)
            for name, cost in costs.items():
                cpu_ms = (cost.cpu_s - baseline[name].cpu_s) * 1000 / (objects - _BASELINE_OBJECTS)
                run.record(f"{name}, elapsed time", "s", column, Sample(cost.elapsed_s))
                run.record(f"{name}, CPU time per object", "ms", column, Sample(cpu_ms))
            speedup = costs[_RCLONE].elapsed_s / costs[_IMPORT].elapsed_s
            run.record(f"Speedup of the import over {_RCLONE}", "×", column, Sample(speedup))


def _measure_size(run: Run, objects: int) -> dict[str, Cost]:
    directory = Path(tempfile.mkdtemp(dir=run.directory))
    return _measure_recovery(directory, objects) | _measure_migration(directory, objects, run.options.clients)


def _measure_recovery(directory: Path, objects: int) -> dict[str, Cost]:
    """Half of the objects are current versions, and the others are noncurrent versions of the same keys."""
    keys = objects // 2
    backups = directory / "backups"
    costs = {}
    with _cluster(directory / "source") as source:
        _write_two_versions(source, keys)
        create = ["backup", "create", backups, "--no-secrets", "--endpoint", source.url]
        costs["Backup"] = time_raftfs(create, servers.pids_of(source))
        with _cluster(directory / "standby") as standby:
            follow = ["replicate", "run", "--from", source.url, "--to", standby.url, "--once"]
            costs["Initial copy to a standby"] = time_raftfs(follow, servers.pids_of(source) + servers.pids_of(standby))
            _verify_copy(standby, keys, versions=2)
    with _cluster(directory / "restored") as restored:
        restore = ["backup", "restore", backups, "--endpoint", restored.url]
        costs["Restore"] = time_raftfs(restore, servers.pids_of(restored))
        _verify_copy(restored, keys, versions=2)
    return costs


def _measure_migration(directory: Path, objects: int, clients: int) -> dict[str, Cost]:
    """Each key has one version, as rclone copies no others."""
    (directory / "minio").mkdir()
    costs = {}
    with servers.single_minio(directory / "minio") as minio:
        asyncio.run(_put_objects(minio, objects, clients))
        with _cluster(directory / "imported") as target:
            variables = {"AWS_ACCESS_KEY_ID": minio.access_key, "AWS_SECRET_ACCESS_KEY": minio.secret_key}
            arguments = ["import", minio.url, "--endpoint", target.url]
            costs[_IMPORT] = time_raftfs(arguments, minio.pids + servers.pids_of(target), variables)
            _verify_copy(target, objects, versions=1)
        with _cluster(directory / "synced") as target:
            gateway = servers.raftfs_endpoint(target)
            variables = {"HOME": str(directory), **_remote("OLD", minio, "Minio"), **_remote("NEW", gateway, "Other")}
            sync = [
                "rclone",
                "sync",
                f"--transfers={clients}",
                f"--checkers={clients}",
                f"old:{BUCKET}",
                f"new:{BUCKET}",
            ]
            costs[_RCLONE] = time_command(sync, minio.pids + gateway.pids, variables)
            _verify_copy(target, objects, versions=1)
    return costs


@contextmanager
def _cluster(directory: Path) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, dir=directory, s3=True) as cluster:
        with cluster.client() as client:
            processes.wait_for(lambda: client.admin.cluster.status().format == FORMAT_VERSION, "raftfs")
        yield cluster


def _remote(name: str, endpoint: servers.Endpoint, provider: str) -> dict[str, str]:
    settings = {
        "TYPE": "s3",
        "PROVIDER": provider,
        "ENDPOINT": endpoint.url,
        "REGION": REGION,
        "ACCESS_KEY_ID": endpoint.access_key,
        "SECRET_ACCESS_KEY": endpoint.secret_key,
    }
    return {f"RCLONE_CONFIG_{name}_{setting}": value for setting, value in settings.items()}


def _key(number: int) -> str:
    return f"many/{number // _DIRECTORY_FILES:06}/{number:08}"


def _content(number: int, version: int) -> bytes:
    return random.Random(f"{number} {version}").randbytes(_OBJECT_BYTES)


def _write_two_versions(cluster: LocalCluster, keys: int) -> None:
    with cluster.client() as client:
        client.buckets.create(BUCKET, versioning="Enabled")
        for version in range(2):
            for start in range(0, keys, _DIRECTORY_FILES):
                with client.transaction() as transaction:
                    for number in range(start, min(keys, start + _DIRECTORY_FILES)):
                        transaction.write(f"/{BUCKET}/{_key(number)}", _content(number, version), parents=True)


async def _put_objects(endpoint: servers.Endpoint, objects: int, clients: int) -> None:
    store = S3Store(endpoint)

    async def put(number: int) -> None:
        await store.put(_key(number), Payload(_content(number, 0)))

    await load.measure(put, range(objects), [], clients, float("inf"))
    store.disconnect()


def _verify_copy(cluster: LocalCluster, keys: int, versions: int) -> None:
    with cluster.client() as client:
        files = sum(entry.type == "file" for entry in client.list(f"/{BUCKET}/many", recursive=True))
        verify(files == keys, f"the copy has {files} of {keys} files")
        for number in random.sample(range(keys), min(keys, _CHECKED_FILES)):
            path = f"/{BUCKET}/{_key(number)}"
            found = [client.read(path, at=one.at) for one in reversed(client.history.list(path).versions)]
            verify(found == [_content(number, version) for version in range(versions)], f"wrong versions of {path}")
