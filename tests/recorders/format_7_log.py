"""Records ``tests/server/state/format-7.log.gz``: the scenarios and random commands of format 6, and what 7 added.

The log starts in format 6, so that the switch has policies and users to migrate.

usage: python -m tests.recorders.format_7_log
"""

import random
import tempfile
from pathlib import Path

from msgspec.structs import replace

from raftfs.common.policy_rules import USER_NAME
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.reads.standby import read_standby_marker
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.recorders import format_5_log, format_6_log
from tests.recorders.format_6_log import Recorder
from tests.recorders.random_commands import DAY_MS, HOUR_MS, Makers
from tests.recorders.random_commands_6 import RandomFormat6Commands
from tests.server.state.recorded_logs import hash_rows, log_path, write_log

PREFIXES = ("/", "/a", "/a/d", f"/a/{USER_NAME}", f"/{USER_NAME}", "/a*", "/b*")


class RandomFormat7Commands(RandomFormat6Commands):
    def new_name(self) -> str:
        return self.pick("", "", "_", "a+b~") + super().new_name()

    def rules(self) -> list[c.Grant]:
        roles = ("reader", "writer", "admin", "get,list", "put,delete")
        return [c.Grant(self.pick(*roles), self.pick(*PREFIXES)) for _ in range(self.pick(0, 1, 1, 2))]

    def users(self) -> Makers:
        policy = c.AccessPolicy(self.pick("p1", "p2", "p3"), "{}", self.rules(), self.rules())
        return [*super().users(), (14, lambda: c.SetAccessPolicy(policy)), (8, self.rotation)]

    def rotation(self) -> c.TokenCreate:
        name = self.token_name("id IN (SELECT token FROM s3_key)")
        key = self.reader.run_query(find_token, name=name)
        if key is None:
            return rotation_of(name, self.grants(), self.digest())
        rotation = rotation_of(name, key.grants, self.digest())
        return replace(rotation, requests_per_s=key.requests_per_s, is_issuer=key.is_issuer)


def rotation_of(name: str, grants: list[c.Grant], digest: bytes) -> c.TokenCreate:
    secret = f"secret {digest.hex()[:8]}"
    return c.TokenCreate(name, grants, digest, s3_secret=secret, is_secret_chosen=True, replace=True, is_rotation=True)


def record_rotation(log: Recorder) -> None:
    """Rotate the secret of a key that has a service account and a temporary key."""
    grants = [c.Grant("admin", "/")]
    log.must(c.TokenCreate("rotated", grants, b"r" * 32, s3_secret="s" * 40))
    log.must(c.CreateDependentKey("stays", b"a" * 32, "a" * 40, parent="rotated"))
    temporary = c.CreateDependentKey("ends", b"e" * 32, "e" * 40, expires_ms=HOUR_MS, is_temporary=True)
    assert log.do(temporary, token=log.reader.run_query(find_token, name="rotated").id).code is c.Code.CREATED
    log.must(rotation_of("rotated", grants, b"n" * 32))
    log.entries[-1].rows = hash_rows(log.path)


def record_policy_rules(log: Recorder) -> None:
    """Derive a user's grants from a variable, a wildcard and a denial."""
    grants = [c.Grant("writer", f"/home/{USER_NAME}"), c.Grant("reader", "/team-*")]
    log.must(c.SetAccessPolicy(c.AccessPolicy("rules", "{}", grants, [c.Grant("delete", "/home")])))
    log.must(c.SetUser("_a+b", c.ChosenSecret("a chosen secret", b"u" * 32), policies=["rules"]))
    log.entries[-1].rows = hash_rows(log.path)


def record_tags_on_standby(log: Recorder) -> None:
    log.must(c.MakeDirectory("/tagged"))
    log.enable_versioning("/tagged")
    log.write("/tagged/file")
    tag = c.TagVersion("/tagged/file", log.stat("/tagged/file").version_id, "a=b")
    log.write("/tagged/file")
    for is_promoted, code in ((False, c.Code.READ_ONLY), (True, c.Code.OK)):
        marker = StandbyMarker("source", ["/tagged"], is_promoted=is_promoted)
        stored = log.reader.run_query(read_standby_marker)
        log.must(c.Transaction([], [], StandbyMarkerChange(0 if stored is None else stored.version, marker)))
        assert log.do(tag).code is code


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, Recorder(Path(folder) / "state.db") as log:
        rng = random.Random(7)
        log.switch(0, 6)
        format_6_log.record_phase(log, RandomFormat6Commands(log, rng), ("operations", "credentials"))
        log.switch(6, 7)
        log.must(c.SetSettings({"retention_days_max": None}))
        format_5_log.record_erasure_and_compaction(log)
        format_5_log.record_rules(log)
        format_6_log.record_queued_truncation(log)
        format_6_log.record_sequences(log)
        record_rotation(log)
        record_policy_rules(log)
        record_tags_on_standby(log)
        commands = RandomFormat7Commands(log, rng)
        for focus in (*format_6_log.PHASES, ("credentials", "access"), ("rare_commands",)):
            format_6_log.record_phase(log, commands, focus)
        format_6_log.record_recovery(log)
        format_6_log.record_revoked_token(log)
        log.wait(8 * DAY_MS)  # withheld versions and ended policies expire
        log.entries[-1].rows = hash_rows(log.path)
        write_log(log_path(7), log.entries)
        print(len(log.entries), log.machine.state_hash.hex())


if __name__ == "__main__":
    main()
