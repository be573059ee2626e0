"""Every command of mc that the manual names has the same exit status and output on raftfs as on MinIO."""

import json
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.interfaces.s3.conftest import run_endpoint
from tests.interfaces.s3.webhooks import Receiver, notifying_gateway, receiver, secret
from tests.support.iam_policies import allow, policy
from tests.support.repository import ROOT
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell

__all__ = ["receiver", "secret"]

INPUT_FILES = {
    "source/a": "a",
    "source/d/odd näme+": "odd",
    "policy.json": policy(allow("GetObject", "bkt/*")),
    "empty.json": json.dumps({"Version": "", "Statement": None}),
    "public.json": policy({**allow("GetObject", "bkt/*"), "Principal": {"AWS": ["*"]}}),
    "lifecycle.json": json.dumps(
        {"Rules": [{"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 3}}]}
    ),
}
MODES = {"json": {"MC_JSON": "true"}, "plain": {}, "signature-v2": {"API": "--api s3v2"}}

VARYING = (
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| UTC)",
    r'"(duration|speed|totalCount|totalSize|RequestID|HostID|Server)":("[^"]*"|[\d.e+]+)',
    r"(?s)┌─+┬─+┬─+┬─+┐\n│ Total.*┘|\n \d B / \?[^\n]*B/s|\n \d B / \? ",  # statistics and progress
    r'(?<=\?)(X-Amz-Algorithm|AWSAccessKeyId)=[^\s"]+',  # signatures
    r'(?<!"etag":")(?<!ETag      : )\b[0-9a-f]{32}\b|\b[0-9a-f]{8}-[0-9a-f-]{27}\b',  # IDs of versions and of rules
    r'\b[0-9a-v]{20}\b|\b[0-9A-Z]{20}\b|(?<="secretKey":")[^"]{40,}|(?<=Secret Key: )\S{40,}',  # generated names
)
"""Patterns of nondeterministic output."""

_ERROR_MESSAGE = r'"[mM]essage":"[^"]*"|(?<=<ERROR> ).*'
OTHER_OUTPUT = {
    # MinIO describes its drives and erasure sets.
    "mc admin info": r"(?s).+",
    "mc ready": r'"writeQuorum":\d+',
    # MinIO's usage lags behind, and has histograms.
    "mc stat my/bkt": r'(?s)Usage"?:.*',
    # raftfs's errors name the policy or the user.
    "mc admin policy attach my missing": _ERROR_MESSAGE,
    "mc admin policy rm": _ERROR_MESSAGE,
    # raftfs has no diagnostics API, and stores no dates of policies.
    "mc admin policy ls": r".*diagnostics.*\n",
    "mc admin policy info": r',"(Create|Update)Date":"[^"]*"',
    # MinIO leaves these fields empty.
    "mc admin accesskey ls": r'"parentUser".*?"impliedPolicy":\w+|"svcaccs":(null|\[\])',
    # raftfs returns a bucket policy as it was written.
    "mc anonymous get": r',"Sid":""',
    # A copy shares the data of its source, and has its ETag even if that is the ETag of a multipart upload.
    "mc tree": r'(?<="key":"moved","etag":")[^"]*',
    # Events lack the client's address.
    "mc watch": r'"source":\{.*',
    # As on AWS, a legal hold that was never set is off.
    "mc legalhold info": r"OFF|Not set| ",
}
"""The start of a command → the part of its output that differs. docs/reference/s3.md lists what matters to users."""
OTHER_STATUS = {
    "mc admin group": 1,  # not supported
    "mc replicate": 1,  # not supported
    "mc admin accesskey info": 0,  # this release of MinIO is older than the command
    "mc event add my/events arn:minio:sqs::PRIMARY:webhook # fails": 0,  # set-up scripts repeat it
}
"""The start of a command that fails on only one of the servers → its exit status on raftfs."""


class Result(NamedTuple):
    status: int
    output: str


def commands_of(script: str) -> list[str]:
    lines = (Path(__file__).with_name("jobs") / f"mc_{script}.sh").read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def commands_in_manual() -> Iterator[str]:
    """Yield the lines of code that run mc, and the code spans that do, also those of "`mc mb`, `ilm` and `mirror`"."""
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        text = page.read_text()
        yield from re.findall(r"^(?:\$ )?(mc [a-z].*)", "".join(re.findall(r"(?s)```.*?```", text)), re.MULTILINE)
        for spans in re.findall(r"`mc [^`]+`(?:(?:,|,?\s+and|,?\s+or)\s+`[a-z -]+`)*", text):
            yield from re.findall("`(.*?)`", " ".join(spans.split()))


def is_covered(named: str, commands: list[str]) -> bool:
    """Return True if a command has the same subcommands and options."""
    subcommands = re.match(r"(?:(?!(?:my|store|source)\b)[a-z][a-z-]*(?: |$))*", named)[0].strip()
    options = set(re.findall(r" (--?[a-z][a-z-]*)", named))
    return any(f" {subcommands} " in f" {command} " and options <= set(command.split()) for command in commands)


def test_scripts_have_every_command_that_the_manual_names() -> None:
    commands = commands_of("admin") + commands_of("buckets")
    named = set(commands_in_manual()) - {"curl", "listen_bucket_notification"}
    assert {"mc rm --force --purge", "user svcacct", "mc alias list"} <= named
    assert {each for each in named if not is_covered(each, commands)} == set()
    assert not is_covered("mc admin trace my", commands)
    assert not is_covered("mc ls --rewind 7d my/bkt", commands)


def run_commands(commands: list[str], environment: dict[str, str], home: Path, url: str) -> list[Result]:
    (home / "source/d").mkdir(parents=True)
    for name, text in INPUT_FILES.items():
        (home / name).write_text(text)
    environment = environment | {"AWS_ACCESS_KEY_ID": servers.KEY, "AWS_SECRET_ACCESS_KEY": servers.SECRET}
    environment |= {"AWS_ENDPOINT_URL": url, "HOME": str(home)}
    results = []
    for command in commands:
        done = subprocess.run(
            ["bash", "-c", f"exec 2>&1; {command}"],
            cwd=home,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            timeout=120,
            check=False,
        )
        output = done.stdout.replace(str(home), "HOME").replace(url.removeprefix("http://"), "SERVER")
        results.append(Result(done.returncode, output))
    return results


def comparable_lines(command: str, output: str) -> list[str]:
    """Return the lines without what may differ. Parallel transfers and Go's maps have no fixed order."""
    for start, pattern in OTHER_OUTPUT.items():
        if command.startswith(start):
            output = re.sub(pattern, "", output)
    for pattern in VARYING:
        output = re.sub(pattern, "", output)
    output = re.sub(r'(?<="Action":\[)[^]]*', lambda actions: ",".join(sorted(actions[0].split(","))), output)
    return sorted(output.splitlines())


def find_differences(commands: list[str], minio: list[Result], raftfs: list[Result]) -> Iterator[str]:
    for command, expected, found in zip(commands, minio, raftfs, strict=True):
        listed_statuses = [status for start, status in OTHER_STATUS.items() if command.startswith(start)]
        if listed_statuses:
            is_as_listed = [found.status] == listed_statuses
        else:
            is_as_listed = found.status == expected.status == int(command.endswith("# fails"))
            is_as_listed &= comparable_lines(command, found.output) == comparable_lines(command, expected.output)
        if not is_as_listed:
            yield f"{command}\n  MinIO:  {expected}\n  raftfs: {found}"


@pytest.fixture
def raftfs_url(tmp_path_factory: pytest.TempPathFactory, receiver: Receiver, secret: Path) -> Iterator[str]:
    """Run an empty cluster whose gateway has a webhook, which ``raftfs serve`` cannot have."""
    for endpoint in run_endpoint(tmp_path_factory):
        endpoint.fs.admin.tokens.create(servers.KEY, ["admin:/"], s3=True, token=servers.SECRET)
        endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
        with notifying_gateway(endpoint, secret, {"PRIMARY": receiver.url}) as gateway:
            yield gateway.url


@pytest.fixture
def minio_url(tmp_path_factory: pytest.TempPathFactory, receiver: Receiver) -> Iterator[str]:
    variables = {"MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_PRIMARY": receiver.url}
    with servers.running(servers.minio, tmp_path_factory.mktemp("minio"), **variables) as options:
        yield options["endpoint_url"]


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("script", "mode"),
    [("admin", "json"), ("admin", "plain"), ("buckets", "json"), ("buckets", "plain"), ("buckets", "signature-v2")],
)
def test_results_are_the_same_as_on_minio(run: Shell, minio_url: str, raftfs_url: str, script: str, mode: str) -> None:
    use_mc(run)
    commands = commands_of(script)
    if mode == "signature-v2":  # MinIO rejects mc's signature for an object's tags
        commands = [command for command in commands if not command.startswith("mc tag")]
    environment = run.environment | MODES[mode]
    with ThreadPoolExecutor() as pool:
        minio = pool.submit(run_commands, commands, environment, run.directory / "minio", minio_url)
        raftfs = pool.submit(run_commands, commands, environment, run.directory / "raftfs", raftfs_url)
    differences = list(find_differences(commands, minio.result(), raftfs.result()))
    assert not differences, "\n".join(differences)
