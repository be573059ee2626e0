"""The findings of `raftfs doctor` about buckets and their history policies."""

from pathlib import Path

from raftfs import AsyncClient, HistoryPolicy
from raftfs.client.doctor import diagnose
from raftfs.server.state.commands import Envelope, MakeDirectory, SetMetadata, encode
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def test_doctor_names_the_buckets_that_format_5_left_behind(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, version=5) as cluster, AsyncClient(cluster.urls[0]) as fs:
        api = ApiDriver(cluster.nodes["n1"].app)
        for command in (
            MakeDirectory("/docs"),
            SetMetadata("/docs", {"s3:bucket": "created", "s3:versioning": "Enabled", "s3:versioned": "0"}),
            MakeDirectory("/bad"),
            SetMetadata("/bad", {"s3:bucket": "created", "s3:cors": "{", "s3:versioning": "yes"}),
        ):
            cluster.log.append("n1", encode(Envelope(command, 1_000)))

        async def findings() -> list[tuple[str, str]]:
            found = [one for one in (await diagnose(fs)).findings if "bucket" in one.what or "policy" in one.what]
            served = (await api("GET", "cluster/doctor"))[1]["findings"]
            assert {one.what for one in found} <= {one["what"] for one in served}
            return [(one.about, one.do.split("`")[1]) for one in found]

        await cluster.nodes["n1"].service.format_switcher.run_round(5)
        malformed = ("bucket", "raftfs bucket set bad")
        assert await findings() == [malformed, malformed, ("versioning", "raftfs history-policy set /docs --unlimited")]
        assert (await fs.buckets.set("bad", versioning="Enabled", cors=None)).errors == {}
        await fs.admin.history_policies.set("/docs", HistoryPolicy())
        await fs.write("/team/a b/f", b"1", parents=True)
        await fs.admin.history_policies.set("/team/a b", HistoryPolicy())
        await fs.remove("/team/a b", recursive=True)
        assert await findings() == [("history_policy", "raftfs history-policy delete '/team/a b'")]


async def test_doctor_expects_no_history_policy_on_a_standby(api: ApiDriver, url: str) -> None:
    async with AsyncClient(url) as fs:
        for name in ("own", "replicated"):
            await fs.buckets.create(name, versioning="Enabled")
            await fs.admin.history_policies.set(f"/{name}", None)
        marker = {"if_match": 0, "marker": {"source": "other", "paths": ["/replicated"]}}
        assert (await api("POST", "transactions", {"marker": marker}))[0] == 200
        found = [one.what for one in (await diagnose(fs)).findings if one.about == "versioning"]
    served = [
        one["what"] for one in (await api("GET", "cluster/doctor"))[1]["findings"] if one["about"] == "versioning"
    ]
    assert found == served
    assert [what.split()[2] for what in found] == ["own"]
