"""Large transfers on links that are slower than the servers, and the bytes that they put on those links."""

import itertools
import os
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from bench import network, processes
from bench.deployment import AT_FOLLOWER, MINIO, Site
from bench.network import Host
from bench.results import RAFTFS, Sample
from bench.run import Run, verify
from bench.s3_programs import S3Programs
from bench.servers import Endpoint
from bench.signing import BUCKET
from bench.workloads import MIB

_IDLE_WINDOW_S: Final = 0.3
_IDLE_BYTES_MAX: Final = 50_000  # heartbeats never stop


class _Download(NamedTuple):
    client: Host
    endpoint: Endpoint
    key: str
    target: Path

    def run(self) -> None:
        """Use curl, because the start-up time of an S3 program would be a tenth of the transfer."""
        path = f"/{BUCKET}/{self.key}"
        arguments = ["--disable", "--silent", "--show-error", "--fail", "--http1.1", "--cacert", str(self.endpoint.ca)]
        for name, value in self.endpoint.signer().headers("GET", path).items():
            arguments += ["--header", f"{name}: {value}"]
        processes.output(self.client.command("curl", *arguments, "--output", self.target, self.endpoint.url + path))

    def verify(self, source: Path) -> None:
        verify(self.target.read_bytes() == source.read_bytes(), f"wrong content for {self.key}")


class LinkUsage:
    """The workloads on one site. Each of ``clients`` has a link of its own."""

    def __init__(self, run: Run, site: Site, clients: list[Host]) -> None:
        self._run = run
        self._site = site
        self._clients = clients
        self._size: int = run.options.large_mib * MIB
        self._directory = run.subdirectory("transfers")
        self._serials = itertools.count()
        self._programs = {
            column: S3Programs(endpoint, run.subdirectory(f"home{position}"))
            for position, (column, endpoint) in enumerate(site.columns(0).items())
        }
        self._gateways = {RAFTFS: site.raftfs.gateways, AT_FOLLOWER: site.raftfs.gateways, MINIO: site.minio}
        self._stored = {key: self._new_file() for key in _balanced_keys(len(clients))}

    def prepare(self) -> None:
        """Store the objects that the clients download, which also warms up the servers."""
        for key, source in self._stored.items():
            for column in (RAFTFS, MINIO):
                self._programs[column].s3.upload_file(str(source), BUCKET, key)
        self._wait_for_idle_links()

    def measure(self, round_number: int) -> None:
        columns = list(self._site.columns(round_number))
        for multipart in (False, True):
            for column in columns:
                self._measure_upload(column, multipart)
        for column in columns:
            if column != AT_FOLLOWER:
                self._measure_downloads(column)

    def _measure_upload(self, column: str, multipart: bool) -> None:
        programs = self._programs[column]
        leader = self._site.hosts[0]
        source = self._new_file()
        os.sync()
        sent_before = leader.sent_bytes()
        started = time.perf_counter()
        if multipart:
            workload = "boto3: multipart upload"
            programs.s3.upload_file(str(source), BUCKET, source.name)
        else:
            workload = "mc: single put"
            programs.run("mc", "cp", "--disable-multipart", source, f"store/{BUCKET}/{source.name}")
        rate = self._size / 1e6 / (time.perf_counter() - started)
        self._wait_for_idle_links()  # the last replica can arrive after the response
        sent = (leader.sent_bytes() - sent_before) / self._size
        self._run.record(f"{workload} of {self._size // MIB} MiB", "MB/s", column, Sample(rate))
        self._run.record(f"{workload}, MB sent by the leader per MB", "", column, Sample(sent))

        # On the server's own machine, the verification does not wait for a client's link.
        download = _Download(leader, self._gateways[column][0], source.name, self._new_path())
        download.run()
        download.verify(source)

    def _measure_downloads(self, column: str) -> None:
        downloads = [
            _Download(client, gateway, key, self._new_path())
            for client, gateway, key in zip(self._clients, self._gateways[column], self._stored, strict=True)
        ]
        os.sync()
        started = time.perf_counter()
        with ThreadPoolExecutor(len(downloads)) as pool:
            list(pool.map(_Download.run, downloads))
        bytes_per_s = len(downloads) * self._size / (time.perf_counter() - started)
        for download in downloads:
            download.verify(self._stored[download.key])
        links = bytes_per_s / network.LINK_BYTES_PER_S
        self._run.record(f"Three clients get {self._size // MIB} MiB each", "MB/s", column, Sample(bytes_per_s / 1e6))
        self._run.record("Three clients, as a multiple of one link", "", column, Sample(links))

    def _wait_for_idle_links(self) -> None:
        def are_idle() -> bool:
            before = sum(host.sent_bytes() for host in self._site.hosts)
            time.sleep(_IDLE_WINDOW_S)
            return sum(host.sent_bytes() for host in self._site.hosts) - before < _IDLE_BYTES_MAX

        processes.wait_for(are_idle, "the last replica")

    def _new_path(self) -> Path:
        return self._directory / f"large{next(self._serials)}"

    def _new_file(self) -> Path:
        path = self._new_path()
        path.write_bytes(os.urandom(self._size))
        return path


def _balanced_keys(servers: int) -> list[str]:
    """Return one key per server. MinIO places shards by the CRC of the name, so a few arbitrary keys could load its
    links unevenly, unlike the many keys of a real store."""
    by_placement: dict[int, str] = {}
    serials = itertools.count()
    while len(by_placement) < servers:
        key = f"download{next(serials)}"
        by_placement[zlib.crc32(f"{BUCKET}/{key}".encode()) % servers] = key
    return list(by_placement.values())
