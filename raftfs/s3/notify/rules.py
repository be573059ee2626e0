"""A bucket's notification rules, which select the events and keys that each receiver is notified of."""

from __future__ import annotations

import uuid
from collections.abc import Collection, Sequence
from typing import Final

from raftfs.buckets import NotificationRule
from raftfs.models.buckets import NOTIFICATION_EVENTS, NOTIFICATION_KINDS, RECEIVER_ARN_PATTERN
from raftfs.s3.protocol.errors import S3Error, not_implemented_error
from raftfs.s3.protocol.xml import Element, Value

PUT_EVENT: Final = "ObjectCreated:Put"
"""The event for every new object. A watch cannot distinguish a PUT from a POST, a copy or a multipart upload."""
DELETE_EVENT: Final = "ObjectRemoved:Delete"
DELETE_MARKER_EVENT: Final = "ObjectRemoved:DeleteMarkerCreated"


def receiver_of(rule: NotificationRule) -> str | None:
    """Return the receiver named in the rule's ARN, or None if the ARN has another form."""
    found = RECEIVER_ARN_PATTERN.fullmatch(rule.arn)
    return None if found is None else found[1]


def matches_key(rule: NotificationRule, key: str) -> bool:
    return key.startswith(rule.prefix) and key.endswith(rule.suffix)


def may_match_in_directory(rule: NotificationRule, directory: str) -> bool:
    """Return True if a key that starts with ``directory`` could match."""
    return directory.startswith(rule.prefix) or rule.prefix.startswith(directory)


def matches_event(rule: NotificationRule, event: str) -> bool:
    return f"s3:{event}" in rule.events or f"s3:{event.partition(':')[0]}:*" in rule.events


def parse_rules(document: Element, receivers: Collection[str]) -> list[NotificationRule]:
    """Parse a NotificationConfiguration document, whose rules may name only the given ``receivers``."""
    rules = [
        _parse_rule(kind, found) for kind in NOTIFICATION_KINDS for found in document.find_all(f"{kind}Configuration")
    ]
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
    for event in events:
        if event not in NOTIFICATION_EVENTS:
            raise not_implemented_error(f"the event {event} (supported events: {', '.join(NOTIFICATION_EVENTS)})")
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
        element.child_text("Id") or str(uuid.uuid4()), kind, element.required_text(kind).strip(), events, **filters
    )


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
        "Id": rule.id, rule.kind: rule.arn, "Event": rule.events,
        "Filter": {"S3Key": {"FilterRule": elements}} if elements else None,
    }  # fmt: skip
