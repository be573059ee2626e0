"""Options that take a size or a duration. ``raftfs.common.amounts`` has the grammar."""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import typer

from raftfs.common import amounts
from raftfs.errors import InvalidRequest


@contextmanager
def parsing_option(name: str | None = None) -> Iterator[None]:
    """Report an invalid amount as a usage error that names the option. Inside a ``parser``, typer knows the name."""
    try:
        yield
    except InvalidRequest as error:
        raise typer.BadParameter(error.detail, param_hint=name) from None


def parse_number_or_duration(text: str, unit: str, on_bare_m: amounts.OnBareM | None) -> float:
    """Return an amount of ``unit``, given as a duration or as any number that ``float`` accepts, such as ``1e3``.
    Raises InvalidRequest."""
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if number >= 0:
        return number
    return amounts.parse_duration(text, on_bare_m=on_bare_m) / amounts.parse_duration(f"1{unit}")


def timeout_parser(minimum_s: float = 0, maximum_s: float = math.inf) -> Callable[[str], float]:
    """Return the ``parser`` of an option in seconds that only limits a wait. For it, ``5m`` means five minutes."""

    def parse(given: object) -> float:  # typer also passes the default value
        with parsing_option():
            seconds = parse_number_or_duration(str(given), "s", amounts.accept_minutes)
        _require_range(given, seconds, minimum_s, maximum_s, "seconds")
        return seconds

    return parse


def parse_days(given: object) -> float:
    """The ``parser`` of an option in days."""
    with parsing_option():
        days = parse_number_or_duration(str(given), "d", on_bare_m=None)
    if math.isinf(days):
        raise typer.BadParameter(f"{given!r} is too large")
    return days


def size_parser(minimum: int = 0, maximum: float = math.inf) -> Callable[[str], int]:
    """Return the ``parser`` of an option in bytes."""

    def parse(given: object) -> int:
        with parsing_option():
            size = amounts.parse_size(str(given))
        _require_range(given, size, minimum, maximum, "bytes")
        return size

    return parse


def _require_range(given: object, value: float, minimum: float, maximum: float, unit: str) -> None:
    if not minimum <= value <= maximum:
        raise typer.BadParameter(f"{given} is not in the range from {minimum:.15g} to {maximum:.15g} {unit}")
