"""Leases: despite clock steps and suspended clients, only the latest holder of a lease can write under it."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.state import Claim, Lease, StateMachine
from raftfs.server.state.commands import (
    Code,
    Command,
    CommitFile,
    Envelope,
    LeaseAcquire,
    LeaseRelease,
    LeaseRenew,
    Result,
    encode,
)
from raftfs.server.state.locking.leases import list_leases
from tests.server.state.driver import CheckedDriver, Driver, open_test_machine
from tests.support.stages import seed_batches

TTL_MS = 1_000


def acquire(driver: Driver, name: str = "/job", holder: str = "me") -> Lease:
    result = driver.do(LeaseAcquire(name, holder, TTL_MS))
    assert (result.code, result.revision) == (Code.CREATED, driver.machine.revision)
    assert result.lease is not None
    return result.lease


def apply_under_lease(driver: Driver, lease: Lease, command: Command | None = None, key: str | None = None) -> Result:
    command = command or CommitFile("/f", 1, data=b"1")
    envelope = Envelope(command, driver.now_ms, key, b"f" if key else b"", lease=Claim(lease.name, lease.token))
    (result,) = driver.apply_entry(encode(envelope))
    return result


def test_lease_has_one_holder_at_a_time(driver: Driver) -> None:
    first = acquire(driver)
    held = driver.assert_rejected(
        LeaseAcquire("/job", "me", TTL_MS), Code.LEASE_HELD
    )  # the holder's name proves nothing
    assert "me holds the lease /job, which expires in 1.0 s" in held.detail
    other = acquire(driver, "/other")
    assert driver.reader.run_query(list_leases, driver.now_ms) == [first, other]
    assert driver.do(LeaseRelease("/job", first.token)).code is Code.OK
    second = acquire(driver)
    assert first.token < other.token < second.token
    driver.assert_rejected(LeaseRelease("/job", first.token), Code.LEASE_LOST)
    driver.assert_rejected(LeaseRenew("/job", first.token, TTL_MS), Code.LEASE_LOST)
    assert driver.do(LeaseRelease("/job")).code is Code.OK, "somebody who may can end it"
    driver.assert_rejected(LeaseRelease("/job"), Code.NOT_FOUND)
    driver.reopen()
    assert acquire(driver).token > second.token


def test_lease_lasts_as_long_as_it_is_renewed(driver: Driver) -> None:
    lease = acquire(driver)
    for _ in range(5):
        driver.now_ms += TTL_MS // 2
        renewed = driver.do(LeaseRenew("/job", lease.token, TTL_MS)).lease
        assert renewed == Lease("/job", lease.token, "me", lease.acquired_ms, driver.now_ms + TTL_MS)
    driver.now_ms += TTL_MS
    driver.assert_rejected(LeaseRenew("/job", lease.token, TTL_MS), Code.LEASE_LOST)
    assert driver.reader.run_query(list_leases, driver.now_ms) == []


def test_former_holder_cannot_write(driver: Driver) -> None:
    lease = acquire(driver)
    assert apply_under_lease(driver, lease, key="k").code is Code.CREATED
    driver.now_ms += TTL_MS
    taken = acquire(driver, holder="another")
    lost = apply_under_lease(driver, lease, key="late")
    assert (lost.code, lost.revision) == (Code.LEASE_LOST, 1)
    assert (
        lost.detail == f"lease /job with fencing token 1 has expired or was released; another holds it now, "
        f"with fencing token {taken.token}"
    )
    assert apply_under_lease(driver, lease, key="late").replayed
    assert apply_under_lease(driver, lease, key="k").code is Code.CREATED, "a retry is told what was done in time"
    assert apply_under_lease(driver, taken).code is Code.REPLACED
    assert apply_under_lease(driver, taken, LeaseRelease("/job", taken.token)).code is Code.OK
    assert apply_under_lease(driver, taken).code is Code.LEASE_LOST


def test_invalid_lease_name_holder_or_ttl_is_rejected(driver: Driver) -> None:
    for wrong in (
        LeaseAcquire("job", "me", TTL_MS),
        LeaseAcquire("/", "me", TTL_MS),
        LeaseAcquire("/job", "", TTL_MS),
        LeaseAcquire("/job", "a\nb", TTL_MS),
        LeaseAcquire("/job", "x" * 256, TTL_MS),
        LeaseAcquire("/job", "me", limits.LEASE_MS_MIN - 1),
        LeaseAcquire("/job", "me", limits.LEASE_MS_MAX + 1),
    ):
        driver.assert_rejected(wrong, Code.INVALID)


@dataclass
class LeaseScenario:
    """Random clients that acquire a lease, pause, and assume that they still hold it, while the clock steps both
    ways."""

    driver: Driver
    rng: random.Random
    believed: dict[str, Lease] = field(default_factory=dict)
    tokens: list[int] = field(default_factory=list)
    newest: dict[str, int] = field(default_factory=dict)  # the last token issued for each name
    clock_ms: int = 0
    ends_ms: dict[str, int] = field(default_factory=dict)
    done: int = 0

    def step(self) -> None:
        self.driver.now_ms = max(0, self.driver.now_ms + self.rng.choice([-3_000, -100, 0, 10, 10, 300, 2_000, 2_000]))
        who, name = self.rng.choice("abc"), self.rng.choice(["/x", "/y"])
        lease = self.believed.get(who)
        if self.rng.random() < 0.05:
            self.driver.reopen()
        if lease is None or self.rng.random() < 0.2:
            self.clock_ms = max(self.clock_ms, self.driver.now_ms + 1)
            result = self.driver.do(LeaseAcquire(name, who, TTL_MS))
            if result.lease is not None:
                assert self.clock_ms >= self.ends_ms.get(name, 0), "it was taken from somebody who had it"
                self._record_acquisition(who, result.lease)
            return
        dice = self.rng.random()
        if dice < 0.3:
            result = self.driver.do(LeaseRenew(lease.name, lease.token, TTL_MS))
        elif dice < 0.4:
            result = self.driver.do(LeaseRelease(lease.name, lease.token))
        else:
            result = apply_under_lease(self.driver, lease)
        self.clock_ms = max(self.clock_ms, self.driver.now_ms)
        if result.code is Code.LEASE_LOST:
            return
        self.done += 1
        assert lease.token == self.newest[lease.name], f"{who} works under {lease}, which somebody else got later"
        assert self.clock_ms < self.ends_ms[lease.name], f"{who} works under {lease} after its time"
        if result.lease is not None:
            self.ends_ms[lease.name] = result.lease.expires_at_ms
        elif 0.3 <= dice < 0.4:
            self.ends_ms[lease.name] = 0

    def _record_acquisition(self, who: str, lease: Lease) -> None:
        assert lease.token > max(self.tokens, default=0), f"{lease.token} is not greater than all of {self.tokens}"
        self.tokens.append(lease.token)
        self.newest[lease.name], self.ends_ms[lease.name], self.believed[who] = lease.token, lease.expires_at_ms, lease


def run_scenario(path: Path, open_machine: Callable[[Path], StateMachine], seed: int) -> None:
    with CheckedDriver(path / f"{seed}.db", open_machine) as driver:
        scenario = LeaseScenario(driver, random.Random(seed))
        for _ in range(200):
            scenario.step()
        assert scenario.done > 10
        assert len(scenario.tokens) > 10


@pytest.mark.parametrize("seeds", seed_batches(range(20), 5))
def test_two_clients_never_both_write_under_a_lease(tmp_path: Path, seeds: range) -> None:
    for seed in seeds:
        run_scenario(tmp_path, open_test_machine, seed)


def accept_every_claim(machine: StateMachine) -> None:
    machine._parts.leases.check = lambda claim: Lease(claim.name, claim.token, "", 0, 2**53)  # type: ignore[method-assign]


def reuse_fencing_tokens(machine: StateMachine) -> None:
    machine._db.execute("DELETE FROM sqlite_sequence WHERE name = 'lease'")


def trust_the_command_clock(machine: StateMachine) -> None:
    """Let the state's time go backwards with a new leader's clock."""
    original = machine._applier._check_token_and_find_replay

    def admit(envelope: Envelope) -> Result | None:
        machine._meta.clock_ms = 0
        return original(envelope)

    machine._applier._check_token_and_find_replay = admit  # type: ignore[method-assign]


@pytest.mark.parametrize("plant", [accept_every_claim, reuse_fencing_tokens, trust_the_command_clock])
def test_a_planted_bug_is_found(tmp_path: Path, plant: Callable[[StateMachine], None]) -> None:
    def open_with_bug(path: Path) -> StateMachine:
        machine = open_test_machine(path)
        plant(machine)
        return machine

    def try_all() -> None:
        for seed in range(20):
            run_scenario(tmp_path, open_with_bug, seed)

    with pytest.raises(AssertionError, match=r"later|greater|taken from|after its time"):
        try_all()
