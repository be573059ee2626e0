"""OpenAPI conformance test: ``python -m tests.system.conformance [--fuzz] [schemathesis arguments]``.

schemathesis generates valid and invalid requests from ``/openapi.json`` for a cluster of real processes, as configured
in ``schemathesis.toml``. The frontend gets the systematic coverage cases. With ``--fuzz``, a follower then gets
seeded random ones. The exit code is 0 if every response was as documented and no server died or logged an internal
error.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS
from tests.support.repository import ROOT

CONFIG = Path(__file__).with_name("schemathesis.toml")
INTERNAL_ERROR_MESSAGE = "internal error while handling"


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--fuzz", action="store_true")
    options, arguments = parser.parse_known_args(arguments)
    failed = []
    with LocalCluster(nodes=3, **NO_ELECTIONS) as cluster:
        servers = [*cluster.nodes, "frontend"]
        pids = {name: cluster.pid(name) for name in servers}
        runs = [("frontend", cluster.url, "coverage")]
        if options.fuzz:
            follower = next(node for node in cluster.nodes if node != cluster.leader())
            runs.append((follower, cluster.url_of(follower), "fuzzing"))
        for name, url, phase in runs:
            print(f"--- {name}, {url}: {phase}", flush=True)
            if run_schemathesis(url, ["--phases", phase, *arguments]) != 0:
                failed.append(f"answers of {name} are not as documented")
        failed += [f"{name} died" for name in servers if cluster.pid(name) != pids[name]]
        for name in servers:
            log = cluster.log_path(name).read_text(errors="replace")
            if INTERNAL_ERROR_MESSAGE in log:
                failed.append(f"{name} reports a bug:\n{log[log.index(INTERNAL_ERROR_MESSAGE) :][:3000]}")
        if failed:
            for name in servers:
                print(f"--- log of {name}\n{cluster.log_tail(name, 40)}")
        else:
            cluster.wait_ready()
        with cluster.client() as client:
            client.write("/after", b"it serves")
            assert client.read("/after") == b"it serves"
    print("\n".join(failed) or "every answer was as documented")
    return 1 if failed else 0


def run_schemathesis(url: str, arguments: list[str]) -> int:
    """Return schemathesis's exit code. It runs in a temporary directory because it leaves files behind."""
    command = [str(Path(sys.executable).with_name("schemathesis")), "--config-file", str(CONFIG), "run"]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    with tempfile.TemporaryDirectory() as directory:
        # A node builds the document on the first request. On a busy machine, schemathesis would not wait for that.
        request = urllib.request.Request(f"{url}/openapi.json", headers={"Raftfs-Timeout": "300"})
        with urllib.request.urlopen(request) as response:
            Path(directory, "openapi.json").write_bytes(response.read())
        done = subprocess.run(
            [*command, "openapi.json", "--url", url, *arguments], cwd=directory, env=environment, check=False
        )
    return done.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
