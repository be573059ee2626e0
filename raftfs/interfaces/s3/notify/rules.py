"""A bucket's notification rules, which select the events and keys that each receiver is notified of."""

import uuid
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftfs.common.buckets import NotificationRule
from raftfs.interfaces.s3.notify.changes import ChangedPath
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.xml import Element, Value
from raftfs.models.buckets import NOTIFICATION_EVENTS, NOTIFICATION_KINDS, RECEIVER_ARN_PATTERN, find_unsupported_event

PUT_EVENT: Final = "ObjectCreated:Put"
"""The event for every new object. A watch cannot distinguish a PUT from a POST, a copy or a multipart upload."""
DELETE_EVENT: Final = "ObjectRemoved:Delete"
DELETE_MARKER_EVENT: Final = "ObjectRemoved:DeleteMarkerCreated"
BUCKET_CREATED_EVENT: Final = "BucketCreated:*"
BUCKET_REMOVED_EVENT: Final = "BucketRemoved:*"


class Subscription(NamedTuple):
    """What a listener has requested. The fields are as in a ``NotificationRule``."""

    events: list[str]
    prefix: str
    suffix: str


def receiver_of(rule: NotificationRule) -> str | None:
    """Return the receiver named in the rule's ARN, or None if the ARN has another form."""
    found = RECEIVER_ARN_PATTERN.fullmatch(rule.arn)
    return None if found is None else found[1]


def matches_key(rule: NotificationRule | Subscription, key: str) -> bool:
    """As on MinIO, an asterisk in the prefix or the suffix matches any text."""
    return _starts_with(key, rule.prefix) and _starts_with(key[::-1], rule.suffix[::-1])


def _starts_with(text: str, pattern: str) -> bool:
    first, *others = pattern.split("*")
    if not text.startswith(first):
        return False
    rest = text[len(first) :]
    for part in filter(None, others):
        _, found, rest = rest.partition(part)
        if not found:
            return False
    return True


def may_match(rule: NotificationRule | Subscription, changed: ChangedPath, key: str) -> bool:
    """Return True if a change, whose path is ``key`` within its bucket, can affect an object that matches."""
    if changed.kind != "tree":
        return bool(key) and matches_key(rule, key)
    literal = rule.prefix.partition("*")[0]
    return key.startswith(literal) or literal.startswith(key)


def matches_event(rule: NotificationRule | Subscription, event: str) -> bool:
    return f"s3:{event}" in rule.events or f"s3:{event.partition(':')[0]}:*" in rule.events


def parse_rules(document: Element, receivers: Collection[str]) -> list[NotificationRule]:
    """Parse a NotificationConfiguration document, whose rules may name only the given ``receivers``."""
    rules = list[NotificationRule]()
    seen = set[tuple[object, ...]]()
    for kind in NOTIFICATION_KINDS:
        for element in document.find_all(f"{kind}Configuration"):
            rule = _parse_rule(kind, element)
            effect = (receiver_of(rule) or rule.arn, frozenset(rule.events), rule.prefix, rule.suffix)
            # `mc event add` appends its rule, without an ID, each time that a set-up script runs.
            if rule.id or effect not in seen:
                rules.append(replace(rule, id=rule.id or str(uuid.uuid4())))
            seen.add(effect)
    ids = set[str]()
    for rule in rules:
        if receiver_of(rule) not in receivers:
            raise _invalid_argument_error(
                f"{rule.arn} is not a notification target of this gateway: `raftfs s3 run --notify NAME=URL` defines a "
                "target with the ARN arn:raftfs:sqs::NAME:webhook",
                rule.arn,
            )
        if rule.id in ids:
            raise _invalid_argument_error(f"Several configurations have the Id {rule.id}", rule.id)
        ids.add(rule.id)
    return rules


def _parse_rule(kind: str, element: Element) -> NotificationRule:
    events = [each.content.strip() for each in element.find_all("Event")]
    if not events:
        raise S3Error("MalformedXML", f"{element.name} requires an Event element")
    if (unsupported := find_unsupported_event(events)) is not None:
        raise S3Error("NotImplemented", explain_unsupported(unsupported))
    filters = dict[str, str]()
    for each in (
        each
        for spec in element.find_all("Filter")
        for keys in spec.find_all("S3Key")
        for each in keys.find_all("FilterRule")
    ):
        name = each.required_text("Name").strip()
        if name.lower() not in ("prefix", "suffix") or name.lower() in filters:
            raise _invalid_argument_error(
                f"Unexpected filter rule {name}: a filter can have at most one prefix rule and one suffix rule", name
            )
        filters[name.lower()] = each.required_text("Value")
    return NotificationRule(
        element.child_text("Id") or "", kind, element.required_text(kind).strip(), events, **filters
    )


def explain_unsupported(event: str) -> str:
    return f"raftfs does not report the event {event}, only {', '.join(NOTIFICATION_EVENTS)}"


def _invalid_argument_error(message: str, value: str) -> S3Error:
    return S3Error("InvalidArgument", message, ArgumentValue=value)


def rules_to_xml(rules: Sequence[NotificationRule]) -> Value:
    return {
        f"{kind}Configuration": [_rule_to_xml(rule) for rule in rules if rule.kind == kind]
        for kind in NOTIFICATION_KINDS
    }


def _rule_to_xml(rule: NotificationRule) -> Value:
    filters = {"prefix": rule.prefix, "suffix": rule.suffix}
    elements: list[Value] = [{"Name": name, "Value": value} for name, value in filters.items() if value]
    return {
        "Id": rule.id,
        rule.kind: rule.arn,
        "Event": rule.events,
        "Filter": {"S3Key": {"FilterRule": elements}} if elements else None,
    }
