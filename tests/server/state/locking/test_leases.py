"""Leases: despite clock steps and suspended clients, only the latest holder of a lease can write under it."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.state import (
    Claim,
    Code,
    Command,
    CommitFile,
    Envelope,
    Lease,
    LeaseAcquire,
    LeaseRelease,
    LeaseRenew,
    Result,
    StateMachine,
    encode,
)
from tests.server.state.driver import Driver, in_format

TTL_MS = 1_000


def take(driver: Driver, name: str = "/job", holder: str = "me") -> Lease:
    result = driver.do(LeaseAcquire(name, holder, TTL_MS))
    assert (result.code, result.revision) == (Code.CREATED, driver.machine.revision)
    assert result.lease is not None
    return result.lease


def under(driver: Driver, lease: Lease, command: Command | None = None, key: str | None = None) -> Result:
    command = command or CommitFile("/f", 1, data=b"1")
    envelope = Envelope(command, driver.now_ms, key, b"f" if key else b"", lease=Claim(lease.name, lease.token))
    (result,) = driver.entry(encode(envelope))
    return result


def test_one_at_a_time_has_it(driver: Driver) -> None:
    first = take(driver)
    held = driver.refused(LeaseAcquire("/job", "me", TTL_MS), Code.LEASE_HELD)  # the holder's name proves nothing
    assert "me holds the lease /job, which expires in 1.0 s" in held.detail
    other = take(driver, "/other")
    assert driver.reader.leases(driver.now_ms) == [first, other]
    assert driver.do(LeaseRelease("/job", first.token)).code is Code.OK
    second = take(driver)
    assert first.token < other.token < second.token
    driver.refused(LeaseRelease("/job", first.token), Code.LEASE_LOST)
    driver.refused(LeaseRenew("/job", first.token, TTL_MS), Code.LEASE_LOST)
    assert driver.do(LeaseRelease("/job")).code is Code.OK, "somebody who may can end it"
    driver.refused(LeaseRelease("/job"), Code.NOT_FOUND)
    driver.reopen()
    assert take(driver).token > second.token


def test_it_lasts_as_long_as_it_is_renewed(driver: Driver) -> None:
    lease = take(driver)
    for _ in range(5):
        driver.now_ms += TTL_MS // 2
        renewed = driver.do(LeaseRenew("/job", lease.token, TTL_MS)).lease
        assert renewed == Lease("/job", lease.token, "me", lease.acquired_ms, driver.now_ms + TTL_MS)
    driver.now_ms += TTL_MS
    driver.refused(LeaseRenew("/job", lease.token, TTL_MS), Code.LEASE_LOST)
    assert driver.reader.leases(driver.now_ms) == []


def test_a_zombie_changes_nothing(driver: Driver) -> None:
    lease = take(driver)
    assert under(driver, lease, key="k").code is Code.CREATED
    driver.now_ms += TTL_MS
    taken = take(driver, holder="another")
    lost = under(driver, lease, key="late")
    assert (lost.code, lost.revision) == (Code.LEASE_LOST, 1)
    assert (
        lost.detail == f"lease /job with fencing token 1 has expired or was released; another holds it now, "
        f"with fencing token {taken.token}"
    )
    assert under(driver, lease, key="late").replayed
    assert under(driver, lease, key="k").code is Code.CREATED, "a retry is told what was done in time"
    assert under(driver, taken).code is Code.REPLACED
    assert under(driver, taken, LeaseRelease("/job", taken.token)).code is Code.OK
    assert under(driver, taken).code is Code.LEASE_LOST


def test_what_cannot_be_a_lease(driver: Driver) -> None:
    for wrong in (
        LeaseAcquire("job", "me", TTL_MS), LeaseAcquire("/", "me", TTL_MS), LeaseAcquire("/job", "", TTL_MS),
        LeaseAcquire("/job", "a\nb", TTL_MS), LeaseAcquire("/job", "x" * 256, TTL_MS),
        LeaseAcquire("/job", "me", limits.LEASE_MS_MIN - 1), LeaseAcquire("/job", "me", limits.LEASE_MS_MAX + 1),
    ):  # fmt: skip
        driver.refused(wrong, Code.INVALID)


@dataclass
class Life:
    """Random clients that acquire a lease, pause, and assume that they still hold it, while the clock steps both
    ways."""

    driver: Driver
    chance: random.Random
    believed: dict[str, Lease] = field(default_factory=dict)
    tokens: list[int] = field(default_factory=list)
    newest: dict[str, int] = field(default_factory=dict)  # the last token issued for each name
    clock_ms: int = 0
    ends_ms: dict[str, int] = field(default_factory=dict)
    done: int = 0

    def step(self) -> None:
        self.driver.now_ms = max(
            0, self.driver.now_ms + self.chance.choice([-3_000, -100, 0, 10, 10, 300, 2_000, 2_000])
        )
        who, name = self.chance.choice("abc"), self.chance.choice(["/x", "/y"])
        lease = self.believed.get(who)
        if self.chance.random() < 0.05:
            self.driver.reopen()
        if lease is None or self.chance.random() < 0.2:
            self.clock_ms = max(self.clock_ms, self.driver.now_ms + 1)
            result = self.driver.do(LeaseAcquire(name, who, TTL_MS))
            if result.lease is not None:
                assert self.clock_ms >= self.ends_ms.get(name, 0), "it was taken from somebody who had it"
                self._note(who, result.lease)
            return
        dice = self.chance.random()
        if dice < 0.3:
            result = self.driver.do(LeaseRenew(lease.name, lease.token, TTL_MS))
        elif dice < 0.4:
            result = self.driver.do(LeaseRelease(lease.name, lease.token))
        else:
            result = under(self.driver, lease)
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

    def _note(self, who: str, lease: Lease) -> None:
        assert lease.token > max(self.tokens, default=0), f"{lease.token} is not greater than all of {self.tokens}"
        self.tokens.append(lease.token)
        self.newest[lease.name], self.ends_ms[lease.name], self.believed[who] = lease.token, lease.expires_at_ms, lease


def live(path: Path, open_machine: Callable[[Path], StateMachine], seed: int) -> None:
    with Driver(path / f"{seed}.db", open_machine) as driver:
        life = Life(driver, random.Random(seed))
        for _ in range(200):
            life.step()
        assert life.done > 10
        assert len(life.tokens) > 10


def test_two_holders_never_both_work(tmp_path: Path) -> None:
    for seed in range(20):
        live(tmp_path, in_format, seed)


def believe_everybody(machine: StateMachine) -> None:
    machine._leases.check = lambda claim: Lease(claim.name, claim.token, "", 0, 2**53)  # type: ignore[method-assign]


def give_tokens_again(machine: StateMachine) -> None:
    machine._db.execute("DELETE FROM sqlite_sequence WHERE name = 'lease'")


def believe_the_clock_of_the_command(machine: StateMachine) -> None:
    """Let the state's time go backwards with a new leader's clock."""
    right = machine._check_token_and_key

    def admit(envelope: Envelope) -> Result | None:
        machine._meta.clock_ms = 0
        return right(envelope)

    machine._check_token_and_key = admit  # type: ignore[method-assign]


@pytest.mark.parametrize("plant", [believe_everybody, give_tokens_again, believe_the_clock_of_the_command])
def test_a_planted_bug_is_found(tmp_path: Path, plant: Callable[[StateMachine], None]) -> None:
    def open_with_bug(path: Path) -> StateMachine:
        machine = in_format(path)
        plant(machine)
        return machine

    def try_all() -> None:
        for seed in range(20):
            live(tmp_path, open_with_bug, seed)

    with pytest.raises(AssertionError, match=r"later|greater|taken from|after its time"):
        try_all()
