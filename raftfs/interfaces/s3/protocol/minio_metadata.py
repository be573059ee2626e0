"""An object's metadata and tags in the form that MinIO adds to listings, reads and event records."""

import re
from typing import Final
from urllib.parse import quote, urlencode

from raftfs.common.protocol.key_listing import KeyListingEntry
from raftfs.interfaces.s3.protocol import attributes, xml
from raftfs.interfaces.s3.protocol.request import TAGGING_DIRECTIVE, S3Request
from raftfs.models import Entry

_XML_NAME_PATTERN: Final = re.compile(r"[A-Za-z][A-Za-z0-9._-]*")


def user_metadata(entry: Entry | KeyListingEntry) -> dict[str, str]:
    """Return the content type, the stored headers and the user metadata, with names spelled as MinIO spells them."""
    found = dict[str, str]()
    if content_type := entry.content_type or entry.metadata.get(attributes.CONTENT_TYPE_KEY):
        found["content-type"] = content_type
    for name, value in attributes.stored_headers(entry.metadata).items():
        if name.startswith("x-amz-"):
            found["-".join(map(str.capitalize, name.split("-")))] = value
        else:
            found[name.lower()] = value
    return found


def metadata_xml(entry: Entry | KeyListingEntry) -> str:
    """Return the UserMetadata element. Names become element names, so those that XML does not allow are omitted."""
    elements = {name: value for name, value in user_metadata(entry).items() if _XML_NAME_PATTERN.fullmatch(name)}
    return xml.render_children({"UserMetadata": elements})


def tags_xml(entry: Entry | KeyListingEntry) -> str:
    """Return the UserTags element, or "" if the object has no tags."""
    return xml.render_children({"UserTags": encoded_tags(entry) or None})


def encoded_tags(entry: Entry | KeyListingEntry) -> str:
    return urlencode(attributes.stored_tags(entry), quote_via=quote)


def wants_tags(request: S3Request) -> bool:
    """Return True if a read asks for the object's tags in a header. That is how mc copies them to another server."""
    return request.header(TAGGING_DIRECTIVE) == "ACCESS"
