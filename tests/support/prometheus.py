"""A real Prometheus that scrapes a local cluster with the shipped configuration, and evaluates the shipped rules."""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

import yaml

from raftfs.testing import LocalCluster
from tests.support.alert_rules import ALERTS_FILE
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.support.http_requests import send
from tests.support.ports import free_address
from tests.support.processes import background_process, wait_until_listening

INTERVAL_S = 3
"""Between scrapes, and between evaluations. It is also the timeout of a scrape, which may wait for a dead member."""

_UNITS_S = {"s": 1, "m": 60, "h": 3600}


@dataclass(frozen=True)
class Prometheus:
    url: str

    def query(self, expression: str) -> list[dict[str, str]]:
        """Return the labels of the series that an expression selects now."""
        return [one["metric"] for one in self._get(f"query?{urlencode({'query': expression})}")["result"]]

    def alerts(self) -> dict[str, str]:
        """Return the state of each rule that is "pending" or "firing"."""
        return {rule["name"]: rule["state"] for rule in self._rules() if rule["state"] != "inactive"}

    def alerts_ever_fired(self) -> list[dict[str, str]]:
        return self.query('max_over_time(ALERTS{alertstate="firing"}[1w])')

    def blind_spots(self) -> list[str]:
        """Return the targets and rules that do not work, and so could explain why no alert fires."""
        targets = self._get("targets")["activeTargets"]
        rules = self._rules()
        if not targets or not rules:
            return ["no targets or no rules"]
        return [
            *(f"{one['scrapeUrl']}: {one['lastError']}" for one in targets if one["health"] != "up"),
            *(f"{one['name']}: {one.get('lastError')}" for one in rules if one["health"] != "ok"),
        ]

    def _rules(self) -> list[dict[str, Any]]:
        return [rule for group in self._get("rules")["groups"] for rule in group["rules"]]

    def _get(self, target: str) -> Any:
        response = send(self.url, "GET", f"/api/v1/{target}")
        assert response.status == 200, response.body
        return json.loads(response.body)["data"]


@contextmanager
def run_prometheus(
    folder: Path, cluster: LocalCluster, shorten_wait: Callable[[int], float], gateways: Sequence[str] = ()
) -> Iterator[Prometheus]:
    """Wait until every target is scraped. ``shorten_wait`` maps the seconds of a rule's ``for``."""
    if shutil.which("prometheus") is None:
        skip_unsupported("alerts of a real cluster; Debian's package prometheus is not installed")
    folder.mkdir()
    _write_rules(folder, shorten_wait)
    nodes = list(cluster.node_urls.values())
    urls = {"raftfs-nodes": nodes, "raftfs-frontends": [cluster.url], "raftfs-gateways": gateways}
    _write_configuration(folder, cluster, urls)
    address = free_address()
    command = ["prometheus", "--config.file=scrape.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with (
        (folder / "log").open("wb") as log,
        background_process(command, cwd=folder, stdout=log, stderr=subprocess.STDOUT) as process,
    ):
        prometheus = Prometheus(f"http://{address}")
        wait_until_listening(address, process)
        wait_until("Prometheus", lambda: send(prometheus.url, "GET", "/-/ready").status == 200)
        wait_until("the first scrapes and evaluations", lambda: not prometheus.blind_spots())
        yield prometheus


def _write_rules(folder: Path, shorten_wait: Callable[[int], float]) -> None:
    rules = yaml.safe_load(ALERTS_FILE.read_text())
    for group in rules["groups"]:
        for rule in group["rules"]:
            wait_s = int(rule["for"][:-1]) * _UNITS_S[rule["for"][-1]]
            rule["for"] = f"{min(wait_s, shorten_wait(wait_s)):.0f}s"
    (folder / "alerts.yml").write_text(json.dumps(rules))


def _write_configuration(folder: Path, cluster: LocalCluster, urls_by_job: Mapping[str, Sequence[str]]) -> None:
    access: dict[str, Any] = {"scheme": urlsplit(cluster.url).scheme, "tls_config": None, "authorization": None}
    if cluster.ca is not None:
        access["tls_config"] = {"ca_file": str(cluster.ca)}
    if cluster.token is not None:
        with cluster.client() as fs:
            access["authorization"] = {"credentials": fs.admin.tokens.create("prometheus", [])}
    configuration = yaml.safe_load(ALERTS_FILE.with_name("scrape.yml").read_text())
    configuration["global"] = dict.fromkeys(("scrape_interval", "evaluation_interval"), f"{INTERVAL_S}s")
    for job in configuration["scrape_configs"]:
        job.update(access)
        (static,) = job["static_configs"]
        static["targets"] = [urlsplit(url).netloc for url in urls_by_job[job["job_name"]]]
    (folder / "scrape.yml").write_text(json.dumps(configuration))
