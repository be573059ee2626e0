"""The ordered list of all phases of the deploy test, and the phases that deploy and maintain a cluster."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Sequence
from typing import Any, Final

import aiohttp
import boto3
from botocore.config import Config

from raftfs.client.doctor import diagnose
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.deploy.harness.controller import Recap
from tests.deploy.harness.managed_cluster import PROMETHEUS
from tests.deploy.scenario import backup_phases, membership_phases, placement_phase, standby_phase, upgrade_phases
from tests.deploy.scenario.runner import Step, Trial, Wrong, say

_NOBODY: Final = "198.18.7.99"
_TRACES: Final = "/opt/raftfs /etc/raftfs /etc/systemd/system/raftfs-node.service"
_EXPOSURE_MAX: Final = 2.0
_TOKEN: Final = "raftfs_[A-Za-z0-9_-]{43}"
_UNITS: Final = {"n1": ["raftfs-node"], "f1": ["raftfs-frontend", "raftfs-s3", "raftfs-webdav", "raftfs-backup"]}

# A Python whose clock is a minute ahead. The machines share one clock, so none can have a wrong one by itself.
_LATE: Final = "/usr/local/lib/late"
_MAKE_LATE: Final = f"""mkdir {_LATE}
printf 'import time\\nnow = time.time\\ntime.time = lambda: now() + 60\\n' > {_LATE}/sitecustomize.py
printf '#!/bin/sh\\nPYTHONPATH={_LATE} exec /usr/bin/python3 "$@"\\n' > {_LATE}/python3
chmod 755 {_LATE}/python3"""


async def mistakes(trial: Trial) -> None:
    """Invalid inventories are rejected, each with the right reason, before any machine is changed."""
    site = trial.site
    address = site.machine("n1").address
    await site.run("n2", _MAKE_LATE)
    is_set = await site.run("n2", "timedatectl show --property=NTPSynchronized --value")
    wrong: list[tuple[dict[str, Any], str]] = [
        ({"raftfs_id": "n1"}, "have the same id"),
        ({"raftfs_address": address}, "have the same peer"),
        ({"raftfs_id": "not an id"}, "is not a valid node ID"),
        ({"raftfs_address": _NOBODY}, "cannot reach"),
        ({"ansible_python_interpreter": f"{_LATE}/python3"}, "s apart"),
        ({"raftfs_data_mount": "/srv"}, "nothing is mounted at /srv"),
        ({"raftfs_data_dir": "/srv/raftfs"}, "/srv/raftfs is not under that mount point"),
        ({"raftfs_node_settings": {"log_levle": "INFO"}}, "did you mean log_level"),
        ({"raftfs_client_sources": ["192.0.2.300"]}, "raftfs_client_sources contains invalid entries: 192.0.2.300"),
    ]
    if is_set.strip() == "no":
        wrong.append(({"raftfs_check_time_sync": True}, "is not synchronized"))
    else:
        say("NOT TRIED: a clock that nobody sets is refused. The machines share this one's, and something sets it")
    few, limited, unwatched, *others = await asyncio.gather(
        site.play("site.yml", refused=True, members=site.members[:2]),
        site.play("site.yml", "--limit", "n1", refused=True),
        site.play("site.yml", "--check", refused=True, hosts={"f1": {"raftfs_prometheus_group": "nobody-here"}}),
        *(site.play("site.yml", refused=True, hosts={"n2": values}) for values, _ in wrong),
    )
    _expect_refused(few, "two members", "use an odd number")
    _expect_refused(limited, "a new cluster of one host", "--limit excludes n2, n3")
    _expect_refused(unwatched, "no Prometheus", "the group nobody-here (raftfs_prometheus_group) does not exist")
    for (values, reason), recap in zip(wrong, others, strict=True):
        _expect_refused(recap, str(values), reason)
    await _expect_no_traces(trial)


async def check_before(trial: Trial) -> None:
    """``--check`` on bare machines reports what would be done, and changes nothing."""
    recap = await trial.site.play("site.yml", "--check")
    if not recap.touched:
        raise Wrong("--check before the first deploy says that nothing would change")
    await _expect_no_traces(trial)


async def first_deploy(trial: Trial) -> None:
    """Deploy the unmodified example inventory on bare machines. The clients run from here on."""
    await trial.site.play_example(trial.example)
    await trial.begin_traffic()
    await trial.more()


async def all_groups(trial: Trial) -> None:
    """Deploy different settings and all remaining groups into the running cluster."""
    await trial.site.play("site.yml")
    await trial.more()
    await upgrade_phases.expect_formats(trial, FORMAT_VERSION)  # the first format has no S3 keys
    await _use_all_ways_in(trial, "first-deploy")
    said = await trial.site.run("f1", f"umount.fuse.raftfs {PROMETHEUS} 2>&1", check=False)
    if "not mounted" not in said:
        raise Wrong(f"umount would ask raftfs what is not saved, and hear {said!r}")


async def second_run(trial: Trial) -> None:
    """A second run changes nothing."""
    again = await trial.site.play("site.yml")
    if again.touched:
        raise Wrong(f"the second run changed something: {again.touched}")


async def check_after(trial: Trial) -> None:
    """``--check`` finds nothing to do, and rejects what a real run would reject."""
    looked, renamed = await asyncio.gather(
        trial.site.play("site.yml", "--check"),
        trial.site.play("site.yml", "--check", variables={"raftfs_cluster_id": "flies"}, refused=True),
    )
    _expect_refused(renamed, "another name for the cluster", "belongs to 'files', which cannot be changed")
    if looked.touched:
        raise Wrong(f"--check would change something: {looked.touched}")
    await _use_all_ways_in(trial, "second-run")


async def defences(trial: Trial) -> None:
    """Only members can reach a peer port, whatever nftables.service does. Every machine can reach a client port, which
    requires a token or a certificate. Every service is sandboxed."""
    site = trial.site
    for word in ("start", "reload", "restart", "stop"):  # Debian's configuration starts with `flush ruleset`
        await site.run("n1", f"systemctl {word} nftables && nft list table inet raftfs")
    await site.run("n1", "nft flush ruleset")
    await site.run("f1", "systemctl stop raftfs-webdav")
    looked = await site.play("doctor.yml", refused=True)
    backup_phases.expect_said(looked, "is missing on n1, so the peer port is open to any host")
    backup_phases.expect_said(looked, "raftfs-webdav on f1 is inactive")
    await site.play("site.yml")
    address = site.machine("n1").address
    ways = [("n2", 7411, True), ("f1", 7411, False), ("f1", 7401, True)]
    for host, port, open_to_it in ways:
        dial = f"import socket; socket.create_connection(({address!r}, {port}), 5)"
        said = await site.run(host, f"python3 -c {shlex.quote(dial)} 2>&1 && echo connected", check=False)
        if ("connected" if open_to_it else "ConnectionRefusedError") not in said:
            raise Wrong(f"{host} dialled port {port} of n1: {said}")
    ask = f"RAFTFS_CA={PROMETHEUS}/raftfs-ca.crt raftfs %s token whoami --endpoint https://{address}:7401 2>&1"
    for token, says in (("", "authentication required"), (f"--token @{PROMETHEUS}/raftfs.token", "prometheus: ")):
        if says not in (said := await site.run("f1", ask % token, check=False)):
            raise Wrong(f"f1 asked n1 as whom it is known: {said}")
    look = f"grep -rlE --exclude=s3.token --exclude=webdav.token {shlex.quote(_TOKEN)} /etc /run /var/lib/raftfs"
    for host in (*site.members, *site.frontends):
        if found := await site.run(host, look, check=False):
            raise Wrong(f"a token lies on {host}: {found}")
    for host, units in _UNITS.items():
        await site.run(host, f"systemd-analyze security --threshold={_EXPOSURE_MAX * 10:g} {' '.join(units)}")


async def rotate(trial: Trial) -> None:
    """Replace the CA and all certificates while the clients keep running and a mount stays mounted. Afterward, the old
    CA is no longer trusted."""
    trust = trial.site.trust
    before = (trust.folder / "ca.crt").read_text()
    mount = "systemctl show --property=MainPID raftfs-mount && cat /mnt/raftfs/first-deploy/file"
    shown = await trial.site.run("f1", mount)
    following = asyncio.create_task(_follow(trial))
    try:
        await trial.site.play("rotate_certs.yml", variables={"raftfs_tls_new_ca": True})
    finally:
        following.cancel()
    if (trust.folder / "ca.crt").read_text() == before:
        raise Wrong("the CA is still the old one")
    if (now := await trial.site.run("f1", mount)) != shown:
        raise Wrong(f"the mount was\n{shown}and is\n{now}")
    await trial.more()


async def doctor(trial: Trial) -> None:
    """The doctor finds no problems except with the disk that all machines share. If that disk is busy or nearly full,
    the playbook must report it."""
    async with trial.site.connect() as client:
        findings = (await diagnose(client)).findings
    if wrong := [finding for finding in findings if finding.about not in ("disk", "fsync")]:
        raise Wrong(f"the doctor found {wrong}")
    await trial.site.play("doctor.yml", refused=bool(findings))


async def _use_all_ways_in(trial: Trial, name: str) -> None:
    """Files written through S3 and WebDAV appear in the mount, and a file written to the mount appears in the store.
    ``name`` is the directory for all these files."""
    site = trial.site
    await _use_s3(trial, name)
    await _use_webdav(trial, name)
    shown = f"/mnt/raftfs/{name}"
    said = await site.run("f1", f"cat {shown}/object {shown}/drive && echo written there > {shown}/file")
    if said != "keptsent":
        raise Wrong(f"the mount shows {said!r}")
    async with site.connect() as client:
        if (found := await client.read(f"/{name}/file")) != b"written there\n":
            raise Wrong(f"the file that was written to the mount is {found!r}")


async def _use_webdav(trial: Trial, name: str) -> None:
    """The WebDAV server stores a file that is sent with a token as the password."""
    site = trial.site
    url = f"https://{site.machine('f1').address}:7420/{name}/drive"
    token = (site.trust.folder / "root.token").read_text().strip()
    headers = {"Authorization": aiohttp.encode_basic_auth("anybody", token)}
    async with (
        aiohttp.ClientSession() as session,
        session.put(url, data=b"sent", headers=headers, ssl=site.trust.context) as answer,
    ):
        if answer.status != 201:
            raise Wrong(f"the WebDAV server answers {answer.status}: {await answer.text()}")


async def _use_s3(trial: Trial, name: str) -> None:
    """The S3 gateway is ready, and stores an object that is sent with a new key. ``name`` names the key and bucket."""
    site = trial.site
    url = f"https://{site.machine('f1').address}:7410"
    async with aiohttp.ClientSession() as session, session.get(f"{url}/readyz", ssl=site.trust.context) as answer:
        if answer.status != 200:
            raise Wrong(f"the S3 endpoint is not ready: {await answer.text()}")
    async with site.connect() as client:
        secret = await client.token_create(name, [f"writer:/{name}"], s3=True)
        s3 = boto3.client(
            "s3", endpoint_url=url, region_name="us-east-1", verify=str(site.trust.bundle), aws_access_key_id=name,
            aws_secret_access_key=secret, config=Config(proxies={}),
        )  # fmt: skip
        await asyncio.to_thread(s3.create_bucket, Bucket=name)
        await asyncio.to_thread(s3.put_object, Bucket=name, Key="object", Body=b"kept")
        if (found := await client.read(f"/{name}/object")) != b"kept":
            raise Wrong(f"the object that was put through S3 is {found!r}")


async def _follow(trial: Trial) -> None:
    """Keep the clients' trusted CAs in step with the administrator's."""
    while True:
        if await asyncio.to_thread(trial.site.trust.refresh):
            trial.working.renew()
        await asyncio.sleep(0.2)


def _expect_refused(recap: Recap, what: str, reason: str) -> None:
    """Raise ``CheckFailed`` unless the run was rejected for this reason before it changed anything."""
    if reason not in " ".join(recap.said.split()):  # Ansible wraps long messages
        raise Wrong(f"{what} was refused, but not because of {reason!r}:\n{recap.said[-2000:]}")
    if recap.touched:
        raise Wrong(f"{what} was refused after something was changed: {recap.touched}")


async def _expect_no_traces(trial: Trial) -> None:
    site = trial.site
    for name in (*site.members, *site.frontends):
        if found := await site.run(name, f"ls -d {_TRACES} 2>/dev/null; getent passwd raftfs", check=False):
            raise Wrong(f"{name} was touched: {found}")


FIRST: Final = ("deploy", "full")
STEPS: Final = (
    Step("mistakes", "mistakes in the inventory", mistakes),
    Step("check-bare", "--check on bare machines", check_before),
    Step("deploy", "first deploy, of the example inventory", first_deploy),
    Step("full", "all groups, into the cluster that serves", all_groups),
    Step("again", "second run", second_run),
    Step("check", "--check on machines that serve", check_after),
    Step("defences", "firewall, tokens and sandbox", defences),
    Step("backup", "backups, by the timer and now, and a rehearsal", backup_phases.back_up),
    Step("second", "second cluster, from the backup", backup_phases.second_cluster, ("backup",), apart=True),
    Step(
        "recover", "second cluster: quorum lost, and recovered", backup_phases.recover, ("backup", "second"), apart=True
    ),
    Step("broken", "upgrade to a release that does not start", upgrade_phases.broken_upgrade),
    Step("upgrade", "rolling upgrade", upgrade_phases.upgrade),
    Step("paths", "paths from the backup, into the cluster that serves", backup_phases.restore_paths, ("backup",)),
    Step("late", "a disk that comes late", membership_phases.late_disk),
    Step("power", "power off of the leader's machine", membership_phases.power_off),
    Step("replace", "replacement of a machine", membership_phases.replace),
    Step("move", "a member at another address, and back", membership_phases.move),
    Step("grow", "from three members to five, and back", membership_phases.grow_and_shrink),
    Step("life", "another cluster, large files on three machines", placement_phase.live, apart=True),
    Step("sites", "two other clusters: one follows, takes over, and gives back", standby_phase.follow, apart=True),
    Step("rotate", "rotation of all certificates, with a new CA", rotate),
    Step("doctor", "doctor", doctor, ("backup",)),
)


def chosen(words: Sequence[str]) -> list[Step]:
    """Return the named phases and their prerequisites in order, or all phases if no names are given."""
    if not words:
        return list(STEPS)
    known = {step.word: step for step in STEPS}
    wanted = {word for name in words for word in (name, *FIRST, *known[name].needs)}
    return [step for step in STEPS if step.word in wanted]
