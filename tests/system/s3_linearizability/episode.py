"""An episode: a few clients use the same keys under a new prefix, and record what they observe.

Episodes are short, because each write with an unknown outcome multiplies the states that the checker must track.
"""

import itertools
import random
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple

from botocore import exceptions

from tests.fault_injection.checkers.history import NEVER, Operation
from tests.support.clusters import wait_until
from tests.system.s3_linearizability import model
from tests.system.s3_linearizability.requests import Requests

PLAIN_BUCKET = "plain"
VERSIONED_BUCKET = "versioned"
_CLIENTS = 4
_KEYS = ("a/b/c/k", "a/d/k", "a/b/k", "k")
_PREFIXES = ("", "a/", "a/b", "a/b/")
_UNAVAILABLE = ("503", "ServiceUnavailable", "SlowDown")  # any other server error is a result, which no model allows
_INTERRUPTIONS = (exceptions.HTTPClientError, exceptions.IncompleteReadError)


class Mix(NamedTuple):
    """What the clients do: ``actions`` names methods of ``_Client``. Fewer actions and keys make more collisions."""

    actions: str
    keys: int
    steps: int = 10


MIXES = {
    "deletes": Mix("put put delete delete delete_all list list list", keys=2),
    "conditions": Mix("put create swap swap delete_if_match get head", keys=1),
    "copies": Mix("put put copy copy copy get", keys=2),
    "copies in place": Mix("put copy_in_place get", keys=1),
    "completions": Mix("race_completion race_completion delete get", keys=1, steps=3),
    "versions": Mix("put_and_undo put_and_undo list_versions list head", keys=2, steps=7),
    "mixed": Mix("put put create swap copy copy_in_place delete delete_all upload get head list list_versions", keys=4),
}


def create_buckets(s3: Any) -> None:
    s3.create_bucket(Bucket=PLAIN_BUCKET)
    s3.create_bucket(Bucket=VERSIONED_BUCKET)
    s3.put_bucket_versioning(Bucket=VERSIONED_BUCKET, VersioningConfiguration={"Status": "Enabled"})


class Episode:
    """``connections`` are boto3 clients by name. Each request uses a random one whose server accepts connections."""

    def __init__(self, connections: Mapping[str, Any], mix: Mix, seed: int, *, is_versioned: bool) -> None:
        self.connections = connections
        self.is_versioned = is_versioned
        self.mix = mix
        self.keys = _KEYS[: mix.keys]
        self.requests = Requests(VERSIONED_BUCKET if is_versioned else PLAIN_BUCKET, f"episodes/{seed:x}/")
        self.history: list[Operation] = []
        self.puts: list[model.Put] = []
        self.uploads: list[model.ListParts] = []
        self.names = map("w{}".format, itertools.count())
        self._draw = random.Random(seed)

    def run(self) -> None:
        clients = [_Client(self, self._draw.getrandbits(64)) for _ in range(_CLIENTS)]
        with ThreadPoolExecutor(_CLIENTS) as pool:
            list(pool.map(_Client.run, clients))
        self.read_everything()

    def read_everything(self) -> None:
        """Add reads of the final state to the history, so that no lost write goes unnoticed."""
        client = _Client(self, self._draw.getrandbits(64))
        calls = [model.List(), *map(model.Get, self.keys), *self.uploads]
        if self.is_versioned:
            calls += map(model.ListVersions, self.keys)
        for call in calls:
            wait_until(f"a response to {call}", partial(client.call, call))


class _Client:
    def __init__(self, episode: Episode, seed: int) -> None:
        self._episode = episode
        self._requests = episode.requests
        self._draw = random.Random(seed)

    def run(self) -> None:
        for action in self._draw.choices(self._episode.mix.actions.split(), k=self._episode.mix.steps):
            getattr(self, action)(self._draw.choice(self._episode.keys))

    def put(self, key: str, **conditions: Any) -> None:
        put = model.Put(key, next(self._episode.names), **conditions)
        if self.call(put) == model.OK:
            self._episode.puts.append(put)

    def create(self, key: str) -> None:
        self.put(key, if_absent=True)

    def swap(self, key: str) -> None:
        self.put(key, if_match=self._last_put(key))

    def copy(self, key: str) -> None:
        self._copy(key, self._draw.choice([other for other in self._episode.keys if other != key]))

    def copy_in_place(self, key: str) -> None:
        self._copy(key, key)

    def _copy(self, key: str, source: str) -> None:
        condition = self._draw.choice([None, self._last_put(source)])
        self.call(model.Copy(key, next(self._episode.names), source, condition))

    def delete(self, key: str) -> None:
        self.call(model.Delete(key))

    def delete_if_match(self, key: str) -> None:
        self.call(model.Delete(key, self._last_put(key)))

    def put_and_undo(self, key: str) -> None:
        """Few versions exist at a time, so the checker can track all their possible orders."""
        name = next(self._episode.names)
        self.call(model.Put(key, name))
        if name in self._requests.version_ids:
            self.call(model.DeleteVersion(key, name))

    def delete_all(self, key: str) -> None:
        """S3 does not promise that a bulk delete is atomic, so each key is an operation of its own."""
        keys = sorted({key, self._draw.choice(self._episode.keys)})
        self._record([model.Delete(each) for each in keys], lambda s3: self._requests.delete_all(s3, keys))

    def upload(self, key: str) -> None:
        if name := self._prepare_upload(key):
            self.call(model.Complete(key, name, if_absent=self._draw.random() < 0.3))

    def race_completion(self, key: str) -> None:
        if name := self._prepare_upload(key):
            rival = self._draw.choice([model.Complete, model.Complete, model.Abort])
            with ThreadPoolExecutor(2) as pool:
                list(pool.map(self.call, [model.Complete(key, name), rival(key, name)]))

    def get(self, key: str) -> None:
        self.call(model.Get(key))

    def head(self, key: str) -> None:
        self.call(model.Head(key))

    def list(self, _key: str) -> None:
        self.call(model.List(self._draw.choice(_PREFIXES), self._draw.choice(["", "/"])))

    def list_versions(self, key: str) -> None:
        self.call(model.ListVersions(key))

    def _last_put(self, key: str) -> str | None:
        return next((put.name for put in reversed(self._episode.puts) if put.key == key), None)

    def _prepare_upload(self, key: str) -> str | None:
        """Return the name of a new upload, or None if its gateway failed."""
        name = next(self._episode.names)
        s3 = self._draw.choice([*self._episode.connections.values()])
        try:
            self._requests.prepare_upload(s3, key, name)
        except (exceptions.EndpointConnectionError, *_INTERRUPTIONS):
            return None
        except exceptions.ClientError as error:
            if _error_code(error) not in _UNAVAILABLE:
                raise
            return None
        self._episode.uploads.append(model.ListParts(key, name))
        return name

    def call(self, call: model.Call) -> str | None:
        """Send and record a call. Return its result, or None if there is none."""
        (result,) = self._record([call], lambda s3: [self._requests.send(s3, call)])
        return result

    def _record(self, calls: Sequence[model.Call], send: Callable[[Any], Sequence[str]]) -> Sequence[str | None]:
        connections = self._episode.connections
        unknown = [None] * len(calls)
        for name in self._draw.sample([*connections], len(connections)):
            begin = time.monotonic()
            try:
                results = send(connections[name])
            except exceptions.EndpointConnectionError:
                continue  # nothing was sent
            except _INTERRUPTIONS:
                results = unknown
            except exceptions.ClientError as error:
                results = [_error_code(error)] * len(calls)
            end = time.monotonic()
            results = [None if result in _UNAVAILABLE else result for result in results]
            for call, result in zip(calls, results, strict=True):
                if result is not None:
                    self._episode.history.append(Operation(call, result, begin, end, name))
                elif not isinstance(call, model.Read):
                    self._episode.history.append(Operation(call, None, begin, NEVER, name))
            return results
        return unknown


def _error_code(error: exceptions.ClientError) -> str:
    code = error.response["Error"]["Code"]
    return model.NO_KEY if code == "404" else code  # the response to a HEAD has only a status
