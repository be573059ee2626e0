"""Applies a log entry: checks each envelope, has its command executed, and chains the results into the state hash."""

from collections.abc import Sequence

from blake3 import blake3

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state.applying.envelopes import is_plain_write
from raftfs.server.state.applying.execution import CommandExecutor, buffered_command_paths
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.commands import Code, Envelope, Result, SwitchFormat, encode, encode_result_for_hash
from raftfs.server.state.context import CommandContext, Progress
from raftfs.server.state.formats import min_format_for_command
from raftfs.server.state.lifecycle.ages import record_skipped_time
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.storage.schema import store_meta
from raftfs.server.state.tables.counters import is_recovery_entry, skip_used_numbers
from raftfs.server.state.tables.revision_spans import add_revision_span
from raftfs.server.state.tables.steady_time import steady_advance_ms

LogEntry = tuple[int, int, Sequence[bytes], bytes | None]
"""The arguments of ``StateMachine.apply``: index, term, commands and configuration."""


class EntryApplier:
    """Works within the caller's transaction. Call ``flush`` before its commit, and ``roll_back`` after any error."""

    def __init__(self, parts: StateParts) -> None:
        self._parts = parts
        self._meta = parts.meta
        self.executor = CommandExecutor(parts)
        # (term, index) of the last entry that may have changed the exported configuration; set before its commit
        self.configuration_changed_at = (self._meta.applied_term, self._meta.applied_index)
        # The revision and the number of stored results before the entries whose rows are still buffered, if any.
        self._buffered_after: tuple[int, int] | None = None

    def apply(self, entry: LogEntry, envelopes: Sequence[Envelope | None]) -> list[Result]:
        """Apply an entry whose commands decode to ``envelopes``, and compute the new state hash.

        Members group entries into transactions differently, so no result may depend on which rows are still buffered.
        That holds only for plain writes: all other entries begin and end with empty buffers.
        """
        index, term, commands, configuration = entry
        is_plain = configuration is None and all(map(is_plain_write, envelopes))
        if not is_plain:
            self.flush()
        revision_before = self._meta.revision
        configuration_before = self.executor.counters.configuration
        if self._buffered_after is None:
            self._buffered_after = (revision_before, self._meta.last_outcome)

        hash_input = [self._meta.state_hash, index.to_bytes(8, "big"), term.to_bytes(8, "big")]
        if configuration is not None:
            self._parts.db.execute("INSERT OR REPLACE INTO membership VALUES (1, ?, ?)", (index, configuration))
            hash_input.append(configuration)
            if is_recovery_entry(self._meta, term):
                self._skip_numbers_of_lost_entries()

        self._parts.rows.prefetcher.expect_paths(buffered_command_paths(envelopes))
        self._parts.idempotency.expect_keys(
            [each.key for each in envelopes if each is not None and each.key is not None]
        )
        steps = len(commands)  # each may add an event
        results = []
        for command, envelope in zip(commands, envelopes, strict=True):
            progress = Progress(self._meta.revision)
            if envelope is not None and not isinstance(envelope.command, SwitchFormat):
                self._parts.db.fixed_format = self._meta.format
            try:
                result = self._apply_envelope(envelope, progress)
            finally:
                self._parts.db.fixed_format = None
            steps += progress.finished_steps
            results.append(result)
            # Results do not contain file contents, so the commands are hashed too.
            encoded = encode_result_for_hash(result)
            hash_input += (len(command).to_bytes(8, "big"), command, len(encoded).to_bytes(8, "big"), encoded)
        hash_input.append(self._meta.format.to_bytes(8, "big"))

        self._parts.tree.quotas.end_entry()
        if not is_plain or self._may_prune_buffered_rows(*self._buffered_after):
            self._parts.rows.flush()
        self._parts.idempotency.prune()
        self._parts.events.prune(steps)

        self._meta.applied_index = index
        self._meta.applied_term = term
        self._meta.state_hash = blake3(b"".join(hash_input)).digest()
        self._parts.timelines.on_entry_applied(revision_before)
        if not is_plain:
            self.flush()
        if self.executor.counters.configuration != configuration_before:
            self.configuration_changed_at = (term, index)
        return results

    def _apply_envelope(self, envelope: Envelope | None, progress: Progress) -> Result:
        """Validate an envelope (None if undecodable), execute its command, and store the events and the result."""
        if envelope is None:
            # Omit msgspec's message: it may differ between library versions, and results must not.
            return Result(Code.INVALID, self._meta.revision, detail="the command cannot be decoded")
        # The newest format has all commands and fields.
        needed = envelope.format if self._meta.format >= FORMAT_VERSION else min_format_for_command(envelope.command)
        if max(needed, envelope.format) > self._meta.format:
            # Ignore its time and its key, as a node that cannot decode it would.
            return Result(
                Code.INVALID,
                self._meta.revision,
                detail=f"the command requires data format {max(needed, envelope.format)}, but the cluster uses format "
                f"{self._meta.format}",
            )
        try:
            self._advance_clock(envelope)
        except Rejected as rejection:
            return Result(rejection.code, self._meta.revision, detail=rejection.detail)

        written = self.executor.count_written_rows()
        try:
            # The replay precedes the standby and the lease: a completed write stays a success, whatever came later.
            replayed = self._check_token_and_find_replay(envelope)
            if replayed is not None:
                return replayed
            if self._parts.standby.is_read_only:  # not stored under the key: a retry may find the cluster writable
                self._parts.standby.check(envelope.command)
        except Rejected as rejection:
            return self.executor.rejection_result(rejection, written)

        context = CommandContext(envelope, envelope.token, progress)
        try:
            # From here on, a rejection is stored under the key, so that a delayed duplicate cannot succeed.
            if envelope.lease is not None:
                self._parts.leases.check(envelope.lease)
            result = self.executor.execute(context, envelope.command)
        except Rejected as rejection:
            result = self.executor.rejection_result(rejection, written)
        self.executor.end_step(context)
        if envelope.key is not None:
            self._parts.idempotency.store_result(envelope.key, envelope.fingerprint, result.code, encode(result))
        return result

    def _advance_clock(self, envelope: Envelope) -> None:
        """Advance the state's time to the command's, and extend leases after a clock step. Both persist even if the
        command is rejected later. Raises Rejected, before any change."""
        if envelope.clock_step is None and 0 <= envelope.time_ms <= self._meta.clock_ms:
            return
        check_range("time_ms", envelope.time_ms, 0, self._meta.rules.clock_ms_max)
        if (step := envelope.clock_step) is not None:
            check_range("length of a clock step", step.length_ms, 0, self._meta.rules.clock_ms_max)
            if self._meta.clock_ms <= step.from_ms:
                self._parts.leases.extend_unexpired_leases(step.length_ms)
                self._parts.timelines.end_current_timeline()
        if (advance_ms := envelope.time_ms - self._meta.clock_ms) > 0:
            record_skipped_time(self._parts.db, self._meta, envelope.time_ms, step)
            self._meta.steady_ms += steady_advance_ms(advance_ms - (step.length_ms if step else 0), self._meta.rules)
            self._meta.clock_ms = envelope.time_ms

    def _check_token_and_find_replay(self, envelope: Envelope) -> Result | None:
        """Return the stored result if the idempotency key is known. Raises Rejected for an invalid token or key."""
        # Comes first so that this rejection is not stored under the key, which a valid token may still use.
        self._parts.tokens.check(envelope.token)
        if envelope.grants_digest is not None:
            self._parts.tokens.check_unchanged_grants(envelope.token, envelope.grants_digest)
        if envelope.key is None:
            return None
        self._parts.idempotency.validate_key_and_fingerprint(envelope.key, envelope.fingerprint)
        return self._parts.idempotency.find_result_to_replay(envelope.key, envelope.fingerprint)

    def _skip_numbers_of_lost_entries(self) -> None:
        """The members that were lost may have committed entries that this log lacks."""
        before = self._meta.revision
        skip_used_numbers(self._parts.db, self._meta)
        self._parts.events.add(before, [])
        add_revision_span(self._parts.db, before + 1, self._meta.revision)
        self.executor.counters.configuration += 1

    def _may_prune_buffered_rows(self, revision: int, outcome: int) -> bool:
        """Return True unless all events after ``revision`` and all results after ``outcome`` are too new to prune."""
        rules = self._meta.rules
        retained_events = min(rules.events_min, rules.events_max)
        retained_results = min(rules.idempotency_keys_min, rules.idempotency_keys_max)
        has_old_events = self._meta.revision - revision >= retained_events
        return has_old_events or self._meta.last_outcome - outcome >= retained_results

    def flush(self) -> None:
        """Write the rows, counters and pack records that the entries of the open transaction have left buffered."""
        if self._buffered_after is None:
            return
        self._buffered_after = None
        self._parts.rows.flush()
        self._parts.tree.quotas.flush()
        self._parts.tree.directory_times.flush()
        self._parts.subtree_changes.flush()
        self._parts.packs.flush()
        store_meta(self._parts.db, self._meta)

    def roll_back(self) -> None:
        self._buffered_after = None
        self._parts.roll_back()
