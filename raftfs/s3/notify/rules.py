"""A bucket's notification rules, which select the events and keys that each receiver is notified of."""

from __future__ import annotations

import re
import uuid
from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from raftfs.s3.protocol.errors import S3Error, not_implemented
from raftfs.s3.protocol.xml import Element, Value
from raftfs.wording import decoding_problem

PUT: Final = "ObjectCreated:Put"
"""The event for every new object. A watch cannot distinguish a PUT from a POST, a copy or a multipart upload."""
DELETE: Final = "ObjectRemoved:Delete"
MARKER: Final = "ObjectRemoved:DeleteMarkerCreated"
RECEIVER: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")
_EVENTS: Final = tuple(f"s3:{name}" for name in ("ObjectCreated:*", PUT, "ObjectRemoved:*", DELETE, MARKER))
_ARN: Final = re.compile(rf"arn:(?:raftfs|minio):(?:sqs|sns):[^:]*:({RECEIVER.pattern}):webhook")
_KINDS: Final = ("Queue", "Topic")


class Rule(msgspec.Struct, frozen=True, omit_defaults=True):
    """A notification rule in its stored JSON form. ``kind`` is "Queue" or "Topic", which differ only in their XML."""

    id: str
    kind: str
    arn: str
    events: list[str]
    prefix: str = ""
    suffix: str = ""

    @property
    def receiver(self) -> str | None:
        """The receiver named in the ARN, or None if the ARN has another form."""
        found = _ARN.fullmatch(self.arn)
        return None if found is None else found[1]

    def fits(self, key: str) -> bool:
        return key.startswith(self.prefix) and key.endswith(self.suffix)

    def may_fit_below(self, folder: str) -> bool:
        """Return True if a key that starts with ``directory`` could match."""
        return folder.startswith(self.prefix) or self.prefix.startswith(folder)

    def wants(self, event: str) -> bool:
        return f"s3:{event}" in self.events or f"s3:{event.partition(':')[0]}:*" in self.events


def parse(document: Element, receivers: Collection[str]) -> list[Rule]:
    """Parse a NotificationConfiguration document, whose rules may name only the given ``receivers``."""
    rules = [_rule(kind, found) for kind in _KINDS for found in document.all(f"{kind}Configuration")]
    ids = set[str]()
    for rule in rules:
        if rule.receiver not in receivers:
            raise _invalid(
                f"{rule.arn} is not a notification target of this gateway: `raftfs s3 run --notify NAME=URL` defines a "
                "target with the ARN arn:raftfs:sqs::NAME:webhook",
                rule.arn,
            )
        if rule.id in ids:
            raise _invalid(f"Several configurations have the Id {rule.id}", rule.id)
        ids.add(rule.id)
    return rules


def _rule(kind: str, found: Element) -> Rule:
    events = [each.content.strip() for each in found.all("Event")]
    if not events:
        raise S3Error("MalformedXML", f"{found.name} requires an Event element")
    for event in events:
        if event not in _EVENTS:
            raise not_implemented(f"the event {event} (supported events: {', '.join(_EVENTS)})")
    ends = dict[str, str]()
    for each in (each for said in found.all("Filter") for keys in said.all("S3Key") for each in keys.all("FilterRule")):
        name = each.required_text("Name").strip()
        if name.lower() not in ("prefix", "suffix") or name.lower() in ends:
            raise _invalid(
                f"Unexpected filter rule {name}: a filter can have at most one prefix rule and one suffix rule", name
            )
        ends[name.lower()] = each.required_text("Value")
    return Rule(found.text("Id") or str(uuid.uuid4()), kind, found.required_text(kind).strip(), events, **ends)


def _invalid(message: str, value: str) -> S3Error:
    return S3Error("InvalidArgument", message, ArgumentValue=value)


def dump(rules: Sequence[Rule]) -> str:
    return msgspec.json.encode(rules).decode()


def load(text: str) -> list[Rule]:
    """Parse the rules in a bucket's metadata. Raise ValueError if they are malformed: any client can write there."""
    try:
        return msgspec.json.decode(text or "[]", type=list[Rule])
    except msgspec.MsgspecError as error:
        raise ValueError(decoding_problem(error)) from None


def elements(rules: Sequence[Rule]) -> Value:
    return {f"{kind}Configuration": [_element(rule) for rule in rules if rule.kind == kind] for kind in _KINDS}


def _element(rule: Rule) -> Value:
    ends = {"prefix": rule.prefix, "suffix": rule.suffix}
    said: list[Value] = [{"Name": name, "Value": value} for name, value in ends.items() if value]
    return {
        "Id": rule.id, rule.kind: rule.arn, "Event": rule.events,
        "Filter": {"S3Key": {"FilterRule": said}} if said else None,
    }  # fmt: skip
