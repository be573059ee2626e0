"""Runs a sequence of steps in a new bucket, and compares the store with the model after each."""

import secrets
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Future, wait

from tests.system.interfaces.adapters import Interfaces
from tests.system.interfaces.adapters.errors import as_unavailable
from tests.system.interfaces.comparison import compare
from tests.system.interfaces.deployment import PATIENT_S, Deployment
from tests.system.interfaces.model import DIRECTORIES, PATHS, Checkpoint, Model, files_in
from tests.system.interfaces.outcomes import Difference, Unavailable, expect_content
from tests.system.interfaces.steps import Step

_HANG_S = 3 * PATIENT_S


class Episode:
    def __init__(self, deployment: Deployment) -> None:
        self.bucket = f"episode-{secrets.token_hex(6)}"
        self._deployment = deployment
        self._patient = Interfaces(deployment, deployment.patient, self.bucket)
        self._impatient = Interfaces(deployment, deployment.impatient, self.bucket)
        self._fs = deployment.patient.fs
        self.model = Model()
        self.steps: list[Step] = []
        """The steps that were started."""
        self.counts: Counter[str] = Counter()
        """Successful operations as ``Rename:webdav``, faults by kind, and the outcomes of failed operations."""

    def run(self, steps: Iterable[Step]) -> Difference | None:
        """Run the steps that are possible, up to the first difference."""
        self._deployment.patient.s3.create_bucket(Bucket=self.bucket)
        self._add_checkpoint(0)
        try:
            self._run_steps(steps)
        except Difference as difference:
            return difference
        except Exception as error:
            difference = Difference("unexpected error", repr(error))
            difference.__cause__ = error
            return difference
        finally:
            for snapshot in self._fs.snapshots.list():
                if snapshot.name.startswith("before-restore-"):  # their number is limited
                    self._fs.snapshots.delete(snapshot.name)
        return None

    def _run_steps(self, steps: Iterable[Step]) -> None:
        for step in steps:
            if not step.operation.is_possible(self.model):
                continue
            self.steps.append(step)
            if not self._run_step(step):
                return
            if not self.model.knows_versions:
                break
            self._add_checkpoint(step.number)
        compare(self._patient, self.model, read_all=True)

    def _run_step(self, step: Step) -> bool:
        """Return False if the episode cannot continue, because the model no longer knows the store's state."""
        predicted = self.model.copy()
        step.operation.predict(predicted)
        self._create_parents(predicted)
        failure = self._run_operation(step)
        if failure is None:
            self.counts[f"{step.name}:{step.operation.via}"] += 1
            if not step.operation.is_predictable:
                return False
            compare(self._patient, predicted)
            self.model = predicted
            return True
        if predicted == self.model or (step.operation.is_atomic and not failure.may_be_applied):
            compare(self._patient, self.model)
            self.counts["not applied"] += 1
            return True
        self.counts["unknown outcome"] += 1
        return self._settle(predicted, is_atomic=step.operation.is_atomic)

    def _create_parents(self, predicted: Model) -> None:
        changed = {path for path in PATHS if predicted.histories[path] != self.model.histories[path]}
        for directory in DIRECTORIES:
            is_needed = any(path.startswith(f"{directory}/") for path in changed)
            if is_needed and not files_in(self.model.files, directory):
                self._fs.mkdir(self._patient.library.absolute(directory), exist_ok=True)

    def _run_operation(self, step: Step) -> Unavailable | None:
        if step.fault is None:
            running = _start(lambda: step.operation.run(self._patient, self.model))
        else:
            self._cache_s3_key()
            running = step.fault.inject(
                self._deployment, lambda: _start(lambda: step.operation.run(self._impatient, self.model))
            )
            self.counts[step.fault.kind] += 1
        if not wait([running], _HANG_S).done:
            raise Difference("hang", f"no result after {_HANG_S:g} s")
        error = running.exception()
        if error is None:
            return None
        if step.fault is not None and (failure := as_unavailable(error)):
            return failure
        raise error

    def _cache_s3_key(self) -> None:
        """Without this, a fault would mostly strike authentication, not the operation."""
        try:
            self._deployment.impatient.s3.list_buckets()
        except Exception as error:
            if as_unavailable(error) is None:  # a busy machine can miss this gateway's short deadline without a fault
                raise

    def _settle(self, predicted: Model, *, is_atomic: bool) -> bool:
        """Check the state after an unknown outcome. Return True if the operation has taken effect. Otherwise it still
        may, at any time."""
        if not is_atomic:
            for path in PATHS:
                expect_content(
                    path, self._patient.library.read(path), self.model.content(path), predicted.content(path)
                )
            return False
        # In this order, because the operation can take effect between the two comparisons, but cannot be undone.
        try:
            compare(self._patient, self.model, read_all=True)
        except Difference, OSError:
            compare(self._patient, predicted, read_all=True)
            self.model = predicted
            return True
        return False

    def _add_checkpoint(self, step: int) -> None:
        checkpoint = Checkpoint(step, self._fs.revision(), self.model.files)
        self.model.checkpoints = (checkpoint, *self.model.checkpoints)


def _start(call: Callable[[], None]) -> Future[None]:
    """Run a call in a daemon thread, so that a call that hangs does not keep the process alive."""
    future: Future[None] = Future()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
