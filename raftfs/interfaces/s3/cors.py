"""The CORS rules of a bucket, which control cross-origin access from browsers."""

from collections.abc import Mapping
from typing import Final

from raftfs import limits
from raftfs.common.buckets import CorsRule
from raftfs.common.http.cross_origin import matches_any_pattern
from raftfs.common.http.request import is_digits
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import S3Request
from raftfs.interfaces.s3.protocol.xml import Element, Value
from raftfs.models.buckets import CORS_METHODS

# Browsers ignore the wildcard for requests with credentials.
_DEFAULT_EXPOSED: Final = (
    "ETag", "Date", "Accept-Ranges", "Content-Range", "Content-Encoding", "Content-Disposition", "Location",
    "x-amz-request-id", "x-amz-version-id", "x-amz-delete-marker", "x-amz-bucket-region", "*",
)  # fmt: skip
_VARY: Final = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"


def default_rule(origins: list[str]) -> CorsRule:
    """Return the rule for buckets without rules. Like MinIO's, it allows all methods and headers."""
    return CorsRule(
        id=None,
        origins=origins,
        methods=list(CORS_METHODS),
        headers=["*"],
        exposed=list(_DEFAULT_EXPOSED),
        max_age_s=None,
    )


def parse_rules(document: Element) -> list[CorsRule]:
    rules = [_parse_rule(found) for found in document.find_all("CORSRule")]
    if not 1 <= len(rules) <= limits.S3_CORS_RULES_MAX:
        raise S3Error("MalformedXML")
    return rules


def _parse_rule(element: Element) -> CorsRule:
    def texts(name: str) -> list[str]:
        return [each.content.strip() for each in element.find_all(name)]

    origins, methods, age = texts("AllowedOrigin"), texts("AllowedMethod"), element.stripped_text("MaxAgeSeconds")
    if not origins or not methods or (age is not None and not is_digits(age)):
        raise S3Error("MalformedXML")
    for method in methods:
        if method not in CORS_METHODS:
            raise S3Error(
                "InvalidRequest", f"Found unsupported HTTP method in CORS config. Unsupported method is {method}"
            )
    for text in (*origins, *texts("AllowedHeader")):
        if text.count("*") > 1:
            raise S3Error("InvalidRequest", f'"{text}" can not have more than one wildcard.')
    return CorsRule(
        id=element.child_text("ID"),
        origins=origins,
        methods=methods,
        headers=texts("AllowedHeader"),
        exposed=texts("ExposeHeader"),
        max_age_s=None if age is None else int(age),
    )


def rules_to_xml(rules: list[CorsRule]) -> list[Value]:
    return [
        {
            "ID": rule.id,
            "AllowedOrigin": rule.origins,
            "AllowedMethod": rule.methods,
            "AllowedHeader": rule.headers,
            "ExposeHeader": rule.exposed,
            "MaxAgeSeconds": rule.max_age_s,
        }
        for rule in rules
    ]


def response_headers(rules: list[CorsRule], request: S3Request) -> Mapping[str, str]:
    """Return the CORS response headers of the first rule that matches the request, or no headers if none does."""
    origin, is_preflight = request.header("Origin"), request.method == "OPTIONS"
    method = request.header("Access-Control-Request-Method") if is_preflight else request.method
    requested = [name.strip() for name in request.header("Access-Control-Request-Headers").split(",") if name.strip()]
    for rule in rules:
        if not (origin and matches_any_pattern(rule.origins, origin) and method in rule.methods):
            continue
        if is_preflight and not all(matches_any_pattern(rule.headers, name) for name in requested):
            continue
        any_origin = "*" in rule.origins
        found = {"Access-Control-Allow-Origin": "*" if any_origin else origin, "Vary": _VARY}
        found["Access-Control-Allow-Methods"] = ", ".join(rule.methods)
        if not any_origin:
            found["Access-Control-Allow-Credentials"] = "true"
        if rule.exposed:
            found["Access-Control-Expose-Headers"] = ", ".join(rule.exposed)
        if is_preflight and requested:
            found["Access-Control-Allow-Headers"] = ", ".join(requested).lower()
        if is_preflight and rule.max_age_s is not None:
            found["Access-Control-Max-Age"] = str(rule.max_age_s)
        return found
    return {}
