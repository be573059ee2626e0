"""The fuzz targets driven by hypothesis, which shrinks failing inputs. An input is a mutated corpus entry or a few
random bytes."""

import os
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.system.fuzz.broken_targets import BROKEN_TARGETS
from tests.system.fuzz.seeds import load_corpus
from tests.system.fuzz.targets import TARGETS

EXAMPLES = int(os.environ.get("RAFTFS_TEST_FUZZ_EXAMPLES", "300")) // 3
COST_FACTORS = {"messages": 5, "commands": 2, "journal": 2, "greetings": 4}

_offset = st.integers(0, 2**13)
_boundary_number = st.sampled_from(
    [n for bits in (7, 8, 15, 16, 31, 32, 62, 63, 64) for n in (2**bits - 1, 2 ** (bits - 1))]
)
_mutation = st.one_of(
    st.tuples(st.just("put"), _offset, st.binary(min_size=1, max_size=12)),
    st.tuples(st.just("over"), _offset, st.binary(min_size=1, max_size=12)),
    st.tuples(st.just("number"), _offset, st.tuples(_boundary_number, st.sampled_from([1, 2, 4, 8]), st.booleans())),
    st.tuples(st.just("cut"), _offset, st.integers(1, 1024)),
    st.tuples(st.just("again"), _offset, st.integers(1, 64)),
)


def apply_mutations(data: bytes, changes: list[tuple[str, int, Any]]) -> bytes:
    """Return ``data`` with all ``changes`` applied. Offsets past the end wrap around."""
    mutated = bytearray(data)
    for kind, offset, what in changes:
        at = offset % (len(mutated) + 1)
        if kind == "put":
            mutated[at:at] = what
        elif kind == "over":
            mutated[at : at + len(what)] = what
        elif kind == "number":
            number, size, big = what
            mutated[at : at + size] = (number % 2 ** (8 * size)).to_bytes(size, "big" if big else "little")
        elif kind == "cut":
            del mutated[at : at + what]
        else:
            mutated[at:at] = mutated[at : at + what]
    return bytes(mutated)


def input_strategy(target: str) -> st.SearchStrategy[bytes]:
    return st.builds(
        apply_mutations, st.sampled_from(load_corpus(target)), st.lists(_mutation, max_size=6)
    ) | st.binary(max_size=80)


def search_for_failure(name: str, target: Any, examples: int) -> None:
    """Raise the oracle's error for the smallest failing input that hypothesis finds."""
    with target() as check:

        @settings(
            max_examples=examples,
            deadline=None,
            database=None,
            print_blob=True,
            suppress_health_check=list(HealthCheck),
        )
        @given(input_strategy(name))
        def check_input(data: bytes) -> None:
            check(data)

        check_input()


@pytest.mark.parametrize("name", TARGETS)
def test_no_generated_input_violates_a_parser_guarantee(name: str) -> None:
    search_for_failure(name, TARGETS[name], max(10, EXAMPLES // COST_FACTORS.get(name, 1)))


@pytest.mark.deep
@pytest.mark.parametrize("name", ["frames", "greetings", "journal", "term", "commands"])
@pytest.mark.filterwarnings("ignore")  # broken parsers leak resources
def test_hypothesis_detects_a_broken_parser(name: str) -> None:
    with pytest.raises(Exception):  # noqa: B017 - each oracle has its own
        search_for_failure(name, BROKEN_TARGETS[name], 3000)
