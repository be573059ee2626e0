"""Translates between the ``Rule`` elements of a LifecycleConfiguration and the store's lifecycle rules.

``day_s`` is the length of a day, which tests shorten. A rule's ``s3_form`` lists the optional elements around its
filter, and a non-default minimum size for transitions, so that a client reads back the configuration that it wrote.
"""

import secrets
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, Final

from raftfs import limits
from raftfs.common.http.request import is_digits
from raftfs.interfaces.s3.protocol.attributes import validate_tags
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.xml import Element, Value, format_time_ms
from raftfs.models.lifecycle import LifecycleRule

DAY_S: Final = 86_400
_DAY_MS: Final = DAY_S * 1000
MINIMUM_SIZE_HEADER: Final = "x-amz-transition-default-minimum-object-size"
"""This setting has no effect without transitions, but Terraform waits until it reads back the value that it has set."""
_DEFAULT_MINIMUM_SIZE: Final = "all_storage_classes_128K"
_VARYING_MINIMUM_SIZE: Final = "varies_by_storage_class"
_AGES: Final = {"expire_s": "expire", "noncurrent_s": "history", "abort_uploads_s": "abort uploads"}
"""Field of a rule → its label in the ID of a rounded rule."""


def parse_rules(document: Element, stored: Sequence[LifecycleRule], day_s: int) -> list[LifecycleRule]:
    """Return the rules of a document that is to replace ``stored``. Clients such as mc read all rules and write them
    back to change one, so a rule that was returned rounded stands for the exact one."""
    elements = document.find_all("Rule")
    if not 1 <= len(elements) <= limits.LIFECYCLE_RULES_MAX:
        raise S3Error("MalformedXML", f"{document.name} must have between 1 and {limits.LIFECYCLE_RULES_MAX} rules")
    originals = {shown.id: (rule, shown) for rule in stored if (shown := _round_rule(rule, day_s)) is not rule}
    found = dict[str, LifecycleRule]()
    for element in elements:
        id = element.child_text("ID") or secrets.token_hex(10)
        try:
            rule = _parse_rule(element, id, day_s)
            if id in originals:
                rule = _restore_rule(rule, *originals[id])
        except S3Error as error:
            name = id if element.child_text("ID") else f"number {len(found) + 1}"
            raise S3Error(error.code, f"Lifecycle rule {name}: {error.message}") from None
        if found.setdefault(rule.id, rule) is not rule:
            raise S3Error("InvalidArgument", f"More than one lifecycle rule has the ID {rule.id}")
    return list(found.values())


def with_minimum_size(rules: Sequence[LifecycleRule], value: str) -> list[LifecycleRule]:
    """Return the rules with the value of ``MINIMUM_SIZE_HEADER``, which is empty if the request has none."""
    if value not in ("", _DEFAULT_MINIMUM_SIZE, _VARYING_MINIMUM_SIZE):
        raise S3Error(
            "InvalidArgument", f"{MINIMUM_SIZE_HEADER} must be {_DEFAULT_MINIMUM_SIZE} or {_VARYING_MINIMUM_SIZE}"
        )
    suffix = [value] if value == _VARYING_MINIMUM_SIZE else []
    return [rule.model_copy(update={"s3_form": " ".join(_filter_form(rule) + suffix)}) for rule in rules]


def minimum_size_header(rules: Sequence[LifecycleRule]) -> dict[str, str]:
    is_varying = any(_VARYING_MINIMUM_SIZE in rule.s3_form.split() for rule in rules)
    return {MINIMUM_SIZE_HEADER: _VARYING_MINIMUM_SIZE if is_varying else _DEFAULT_MINIMUM_SIZE}


def _filter_form(rule: LifecycleRule) -> list[str]:
    return [word for word in rule.s3_form.split() if word != _VARYING_MINIMUM_SIZE]


def _restore_rule(sent: LifecycleRule, exact: LifecycleRule, shown: LifecycleRule) -> LifecycleRule:
    if sent.model_dump(exclude={"enabled", "s3_form"}) != shown.model_dump(exclude={"enabled", "s3_form"}):
        raise S3Error(
            "InvalidRequest",
            "S3 cannot express this rule exactly, so only its status can be changed. Change it with "
            "`raftfs lifecycle set` or in the dashboard, or replace it with a rule that has another ID",
        )
    return exact.model_copy(update={"enabled": sent.enabled})


def _parse_rule(rule: Element, id: str, day_s: int) -> LifecycleRule:
    if len(id) > limits.LIFECYCLE_ID_CHARS_MAX:
        raise S3Error("InvalidArgument", f"the ID is longer than {limits.LIFECYCLE_ID_CHARS_MAX} characters")
    if (status := rule.stripped_text("Status")) not in ("Enabled", "Disabled"):
        raise S3Error("MalformedXML", "Status must be Enabled or Disabled")
    for name in ("Transition", "NoncurrentVersionTransition"):
        if rule.find(name) is not None:  # the code with which MinIO rejects a tier that it does not have
            raise S3Error("InvalidStorageClass", f"{name} is not supported, because raftfs has one storage class")
    conditions, actions = _parse_filter(rule), _parse_actions(rule, day_s)
    if not actions:
        raise S3Error("InvalidRequest", "at least one action is required, such as Expiration")
    has_only_prefix = not conditions["tags"] and conditions["larger_than"] is conditions["smaller_than"] is None
    if "abort_uploads_s" in actions and not has_only_prefix:
        raise S3Error("InvalidRequest", "AbortIncompleteMultipartUpload cannot be combined with tags or sizes")
    return LifecycleRule(id=id, enabled=status == "Enabled", **conditions, **actions)


def _parse_filter(rule: Element) -> dict[str, Any]:
    """Return the fields of a rule's filter. Conditions count wherever they stand, and an object must meet all."""
    levels = [rule]
    for name in ("Filter", "And"):
        if (level := levels[-1].find(name)) is not None:
            if level.content.strip():
                raise S3Error("MalformedXML", f"{name} must contain elements such as Prefix, not text")
            levels.append(level)
    prefixes = [each.content for level in levels for each in level.find_all("Prefix")]
    prefix = max(prefixes, key=len, default="")
    if not all(map(prefix.startswith, prefixes)):
        raise S3Error("InvalidArgument", "no key can have all of its prefixes")
    if len(prefix.encode()) > limits.PATH_BYTES_MAX:
        raise S3Error("InvalidArgument", f"the prefix is longer than {limits.PATH_BYTES_MAX} bytes")
    tags = [(tag.required_text("Key"), tag.required_text("Value")) for each in levels for tag in each.find_all("Tag")]
    if len(dict(tags)) != len(tags):
        raise S3Error("InvalidRequest", "two tags have the same key")

    def sizes(name: str) -> list[int]:
        return [size for each in levels if (size := _parse_number(each, name, 0, limits.QUOTA_BYTES_MAX)) is not None]

    return {
        "prefix": prefix,
        "tags": validate_tags(dict(tags)),
        "larger_than": max(sizes("ObjectSizeGreaterThan"), default=None),
        "smaller_than": min(sizes("ObjectSizeLessThan"), default=None),
        "s3_form": " ".join([level.name for level in levels[1:]] + (["Prefix"] if prefixes else [])),
    }


def _parse_actions(rule: Element, day_s: int) -> dict[str, Any]:
    def parse_age_s(action: Element, name: str) -> int | None:
        days = _parse_number(action, name, 1, limits.LIFECYCLE_AGE_S_MAX // day_s)
        return None if days is None else days * day_s

    found = dict[str, Any]()
    if (action := rule.find("Expiration")) is not None:
        if action.find("Days") is not None and action.find("Date") is not None:
            raise S3Error("MalformedXML", "Expiration cannot have both Days and Date")
        if (markers := action.stripped_text("ExpiredObjectDeleteMarker")) not in (None, "true", "false"):
            raise S3Error("MalformedXML", "ExpiredObjectDeleteMarker must be true or false")
        found["expire_s"], found["expire_at_ms"] = parse_age_s(action, "Days"), _parse_date_ms(action)
        found["expire_delete_markers"] = None if markers is None else markers == "true"
    if (action := rule.find("NoncurrentVersionExpiration")) is not None:
        found["noncurrent_s"] = parse_age_s(action, "NoncurrentDays")
        found["noncurrent_keep"] = (
            _parse_number(action, "NewerNoncurrentVersions", 0, limits.HISTORY_VERSIONS_MAX) or None
        )
    if (action := rule.find("AbortIncompleteMultipartUpload")) is not None:
        found["abort_uploads_s"] = parse_age_s(action, "DaysAfterInitiation")
    return {name: value for name, value in found.items() if value is not None}


def _parse_number(parent: Element, name: str, lowest: int, highest: int) -> int | None:
    if (text := parent.stripped_text(name)) is None:
        return None
    if not is_digits(text) or not lowest <= int(text) <= highest:
        raise S3Error("InvalidArgument", f"{name} must be an integer between {lowest} and {highest}")
    return int(text)


def _parse_date_ms(expiration: Element) -> int | None:
    if (text := expiration.stripped_text("Date")) is None:
        return None
    try:
        date = datetime.fromisoformat(text)
        ms = round(date.replace(tzinfo=date.tzinfo or UTC).timestamp() * 1000)
    except ValueError:
        raise S3Error("MalformedXML", "Date must have the form 2030-01-31T00:00:00Z") from None
    if ms % _DAY_MS or not 0 <= ms <= limits.CLOCK_MS_MAX:
        raise S3Error("InvalidArgument", "Date must be at midnight UTC, and not before 1970")
    return ms


def _round_rule(rule: LifecycleRule, day_s: int) -> LifecycleRule:
    """Return the rule itself if S3 can express it. Otherwise round it up to whole days, so that a copy of it deletes
    nothing sooner, and append the exact values to its ID, where users see them."""
    changes, notes = dict[str, Any](), list[str]()
    for field, label in _AGES.items():
        if (age_s := getattr(rule, field)) is not None and age_s % day_s:
            changes[field] = age_s + -age_s % day_s
            notes.append(f"{label} {_format_age(age_s)}")
    if (at_ms := rule.expire_at_ms) is not None and (at_ms % _DAY_MS or rule.expire_s is not None):
        changes["expire_at_ms"] = at_ms + -at_ms % _DAY_MS if rule.expire_s is None else None
        notes.append(f"expire at {format_time_ms(at_ms)}")
    if not changes:
        return rule
    suffix = f" (exactly: {', '.join(notes)})"
    return rule.model_copy(update={**changes, "id": rule.id[: limits.LIFECYCLE_ID_CHARS_MAX - len(suffix)] + suffix})


def _format_age(age_s: int) -> str:
    return next(f"{age_s // size}{unit}" for unit, size in (("h", 3600), ("m", 60), ("s", 1)) if not age_s % size)


def rule_to_xml(exact: LifecycleRule, day_s: int) -> Value:
    rule = _round_rule(exact, day_s)

    def days(age_s: int | None) -> int | None:
        return None if age_s is None else age_s // day_s

    actions: dict[str, dict[str, Value]] = {
        "Expiration": {
            "Days": days(rule.expire_s),
            "ExpiredObjectDeleteMarker": rule.expire_delete_markers,
            "Date": None if rule.expire_at_ms is None else format_time_ms(rule.expire_at_ms),
        },
        "NoncurrentVersionExpiration": {
            "NoncurrentDays": days(rule.noncurrent_s),
            "NewerNoncurrentVersions": rule.noncurrent_keep or None,
        },
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": days(rule.abort_uploads_s)},
    }
    return {
        "ID": rule.id,
        **_filter_to_xml(rule),
        "Status": "Enabled" if rule.enabled else "Disabled",
        **{name: action for name, action in actions.items() if any(value is not None for value in action.values())},
    }


def _filter_to_xml(rule: LifecycleRule) -> dict[str, Value]:
    form = _filter_form(rule) or ["Filter", "Prefix"]
    others = len(rule.tags) + (rule.larger_than is not None) + (rule.smaller_than is not None)
    needs_and = "And" in form or others + bool(rule.prefix) > 1
    has_prefix = rule.prefix or ("Prefix" in form and (needs_and or not others))
    conditions: dict[str, Value] = {
        "Prefix": rule.prefix if has_prefix else None,
        "Tag": [{"Key": key, "Value": value} for key, value in rule.tags.items()],
        "ObjectSizeGreaterThan": rule.larger_than,
        "ObjectSizeLessThan": rule.smaller_than,
    }
    if "Filter" not in form and not others:
        return conditions
    return {"Filter": {"And": conditions} if needs_and else conditions}
