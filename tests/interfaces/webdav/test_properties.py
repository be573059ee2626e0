"""PROPFIND and PROPPATCH, with live properties and with dead properties that clients set."""

import time
from concurrent.futures import ThreadPoolExecutor
from email.utils import formatdate

import pytest

from tests.interfaces.webdav.conftest import DavClient, DavCluster

DAV = "{DAV:}"
PROPFIND = '<D:propfind xmlns:D="DAV:" xmlns:x="urn:x">{}</D:propfind>'
PROPPATCH = '<D:propertyupdate xmlns:D="DAV:" xmlns:x="urn:x">{}</D:propertyupdate>'
SET = PROPPATCH.format("<D:set><D:prop>{}</D:prop></D:set>")


def get_properties(drive: DavClient, path: str, names: str, depth: str = "0") -> dict[str, str]:
    response = drive("PROPFIND", path, PROPFIND.format(f"<D:prop>{names}</D:prop>"), Depth=depth)
    assert response.status == 207, response
    return next(iter(response.properties().values()))


def test_a_file_keeps_etag_and_date_when_a_property_changes(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    """This is how davfs2 saves an executable: PUT, PROPPATCH, then PUT with the ETag of the first response."""
    path = f"{folder}/run.sh"
    etag = drive("PUT", path, "1").headers["ETag"]
    before = drive("HEAD", path).headers
    changed_ms = cluster.fs.stat(path).modified_ms
    for value in "12":
        assert drive("PROPPATCH", path, SET.format(f"<x:a>{value}</x:a>")).status == 207
    cluster.fs.set_metadata(path, {"by": "another program"}, content_type="text/x-sh")
    after = drive("HEAD", path).headers
    assert (after["ETag"], after["Last-Modified"]) == (before["ETag"], before["Last-Modified"])
    assert cluster.fs.stat(path).modified_ms == changed_ms
    assert drive("GET", path, If_None_Match=etag).status == 304
    assert drive("PUT", path, "2", If_Match=etag).status == 204
    assert drive("PUT", path, "3", If_Match=etag).status == 412
    assert get_properties(drive, path, '<x:a xmlns:x="urn:x"/>')["{urn:x}a"] == "2"


@pytest.mark.sample(1)
@pytest.mark.parametrize("size", [10, 2_000_000])
def test_properties_set_during_a_put_are_preserved(
    drive: DavClient, folder: str, cluster: DavCluster, size: int
) -> None:
    path = f"{folder}/f"
    etag, is_done = drive("PUT", path, "0" * size).headers["ETag"], False

    def update_property() -> int:
        number = 0
        while not is_done:
            number += 1
            assert drive("PROPPATCH", path, SET.format(f"<x:a>{number}</x:a>")).status == 207
        return number

    with ThreadPoolExecutor() as others:
        marking = others.submit(update_property)
        try:
            for number in range(1, 20):
                response = drive("PUT", path, str(number % 10) * size, **({"If_Match": etag} if number % 2 else {}))
                assert response.status == 204, response
                etag = response.headers["ETag"]
        finally:
            is_done = True
        last = marking.result()
    assert get_properties(drive, path, '<x:a xmlns:x="urn:x"/>')["{urn:x}a"] == str(last)
    assert drive("HEAD", path).headers["ETag"] == etag


def test_live_properties_reflect_the_stored_entry(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    entry = cluster.fs.write(f"{folder}/a.html", b"12345", content_type="text/html")
    found = drive("PROPFIND", folder, Depth="1").properties()
    assert list(found) == [f"{folder}/", f"{folder}/a.html"]
    file = found[f"{folder}/a.html"]
    assert (file[DAV + "getcontentlength"], file[DAV + "getcontenttype"]) == ("5", "text/html")
    assert file[DAV + "getetag"] == f'"r{entry.revision}"' == drive("HEAD", f"{folder}/a.html").headers["ETag"]
    assert file[DAV + "getlastmodified"] == drive("HEAD", f"{folder}/a.html").headers["Last-Modified"]
    assert file[DAV + "creationdate"] == time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(entry.created_ms / 1000))
    assert DAV + "getcontentlength" not in found[f"{folder}/"]
    assert b"<D:resourcetype><D:collection/></D:resourcetype>" in drive("PROPFIND", folder, Depth="0").body


def test_directory_shows_its_last_change_of_names(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    def shown() -> set[str]:
        listed = drive("PROPFIND", folder, Depth="1").properties()[f"{folder}/inbox/"][DAV + "getlastmodified"]
        return {listed, drive("HEAD", f"{folder}/inbox/").headers["Last-Modified"]}

    cluster.fs.mkdir(f"{folder}/inbox")
    cluster.fs.set_metadata(f"{folder}/inbox", {"mtime": "1000000000"})
    assert shown() == {"Sun, 09 Sep 2001 01:46:40 GMT"}
    entry = cluster.fs.write(f"{folder}/inbox/new", b"")
    assert shown() == {formatdate(entry.created_ms // 1000, usegmt=True)}


def test_root_directory_has_no_creation_date(drive: DavClient) -> None:
    found = drive("PROPFIND", "/", Depth="0").properties()["/"]
    assert DAV + "resourcetype" in found
    assert DAV + "creationdate" not in found


def test_propfind_supports_prop_propname_and_allprop_and_rejects_invalid_queries(drive: DavClient, folder: str) -> None:
    drive("PUT", f"{folder}/f", "1")
    drive("PROPPATCH", f"{folder}/f", SET.format("<x:a>1</x:a>"))
    assert get_properties(drive, f"{folder}/f", "<D:getcontentlength/><x:a/><x:b/>") == {
        DAV + "getcontentlength": "1",
        "{urn:x}a": "1",
    }
    (names,) = drive("PROPFIND", f"{folder}/f", PROPFIND.format("<D:propname/>"), Depth="0").properties().values()
    assert names["{urn:x}a"] == names[DAV + "getetag"] == ""
    more = PROPFIND.format("<D:allprop/><D:include><D:quota-used-bytes/></D:include>")
    (everything,) = drive("PROPFIND", folder, more, Depth="0").properties().values()
    assert everything[DAV + "quota-used-bytes"] == "1"
    for wrong in ("<D:prop/><D:allprop/>", "<D:prop><b:x xmlns:b=''/></D:prop>", "<D:prop>", ""):
        assert drive("PROPFIND", folder, PROPFIND.format(wrong), Depth="0").status == 400
    assert drive("PROPFIND", folder, Depth="2").status == 400
    assert drive("PROPFIND", f"{folder}/none", Depth="0").status == 404


def test_entity_expansion_and_deep_or_oversized_xml_are_rejected(drive: DavClient, folder: str) -> None:
    bomb = '<!DOCTYPE a [<!ENTITY a "aaaaaaaaaa">' + "".join(
        f'<!ENTITY {name} "{f"&{before};" * 10}">' for before, name in zip("abcdefgh", "bcdefghi", strict=True)
    )
    assert drive("PROPFIND", folder, f"{bomb}]><propfind xmlns='DAV:'>&i;</propfind>").status == 400
    assert drive("PROPFIND", folder, "<a>" * 10_000).status == 400
    assert drive("PROPFIND", folder, b" " * 2_000_000).status == 413


def test_propfind_depth_selects_children_or_all_descendants(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    with cluster.fs.transaction() as change:
        for number in range(950):
            change.write(f"{folder}/{number % 10}/{number}", b"x", parents=True)
    with cluster.fs.transaction() as change:
        for number in range(950, 1900):
            change.write(f"{folder}/{number % 10}/{number}", b"x")
    for depth, count in (("0", 1), ("1", 11), ("infinity", 1911)):
        assert len(drive("PROPFIND", folder, Depth=depth).properties()) == count


@pytest.mark.parametrize(
    "value",
    ["text", "", " a\n b ", "&lt;b> &amp;", "<b xmlns='urn:y' c=' 1&#10;&#9;'>2<d xmlns=''/>3</b>", "\U00010000"],
)
def test_dead_properties_round_trip_and_survive_put_and_copy(
    drive: DavClient, other: DavClient, folder: str, cluster: DavCluster, value: str
) -> None:
    drive("PUT", f"{folder}/f", "1")
    body = SET.format(f"<x:a>{value}</x:a><e xmlns='' xml:lang='de'>eins</e>")
    response = drive("PROPPATCH", f"{folder}/f", body)
    assert response.status == 207
    assert list(response.properties()[f"{folder}/f"]) == ["{urn:x}a", "e"]
    expected = canonical_xml(f"<x:a xmlns:x='urn:x'>{value}</x:a>")
    drive("PUT", f"{folder}/f", "2")
    drive("COPY", f"{folder}/f", Destination=f"{folder}/g")
    for name in ("f", "g"):
        found = other("PROPFIND", f"{folder}/{name}", Depth="0")
        assert canonical_xml(found.body, "{urn:x}a") == expected, (
            "other servers have it, and neither PUT nor COPY ends it"
        )
        assert canonical_xml(found.body, "e") == ("e", "eins", {"{http://www.w3.org/XML/1998/namespace}lang": "de"}, [])
    if value == "text":
        assert cluster.fs.stat(f"{folder}/f").metadata["{urn:x}a"] == "text", "programs can read it, and write it"


def canonical_xml(document: str | bytes, name: str = "") -> object:
    """Return an element's name, text, attributes and children, independent of namespace prefixes."""
    from xml.etree import ElementTree

    found = ElementTree.fromstring(document)
    if name:
        found = next(found.iter(name))

    def to_tuple(one: ElementTree.Element) -> object:
        return one.tag, one.text or "", one.attrib, [(to_tuple(child), child.tail or "") for child in one]

    return to_tuple(found)


def test_proppatch_applies_all_updates_or_none(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    cluster.fs.write(f"{folder}/f", b"1", metadata={"mine": "kept", "{urn:x}bad name<": "never shown"})
    response = drive("PROPPATCH", f"{folder}/f", SET.format("<x:a>1</x:a><D:getetag>2</D:getetag>"))
    assert (b" 403 " in response.body, b" 424 " in response.body, response.properties()[f"{folder}/f"]) == (
        True,
        True,
        {},
    )
    too_long = "x" * 9000
    response = drive("PROPPATCH", f"{folder}/f", SET.format(f"<x:a>{too_long}</x:a>"))
    assert b" 507 " in response.body
    assert drive("PROPPATCH", f"{folder}/f", "<x/>").status == 400
    steps = "<D:set><D:prop><x:a>1</x:a></D:prop></D:set><D:remove><D:prop><x:a/><x:none/></D:prop></D:remove>"
    assert b" 200 " in drive("PROPPATCH", f"{folder}/f", PROPPATCH.format(steps)).body
    assert cluster.fs.stat(f"{folder}/f").metadata == {"mine": "kept", "{urn:x}bad name<": "never shown"}
    assert drive("PROPFIND", f"{folder}/f", Depth="0").status == 207
    assert drive("PROPPATCH", folder, SET.format("<x:a>of a directory</x:a>")).status == 207
    assert get_properties(drive, folder, "<x:a/>") == {"{urn:x}a": "of a directory"}


def test_quota_properties_report_free_space_and_exceeding_a_quota_yields_507(
    drive: DavClient, folder: str, cluster: DavCluster
) -> None:
    names = "<D:quota-available-bytes/><D:quota-used-bytes/>"
    cluster.fs.write(f"{folder}/d/f", b"12345", parents=True)
    free = int(get_properties(drive, f"{folder}/d", names)[DAV + "quota-available-bytes"])
    assert free > 1_000_000, "as the disk has it"
    cluster.fs.admin.quotas.set(folder, bytes_max=100)
    assert get_properties(drive, f"{folder}/d", names) == {
        DAV + "quota-available-bytes": "95",
        DAV + "quota-used-bytes": "5",
    }
    rejected = drive("PUT", f"{folder}/d/g", "x" * 100)
    assert (rejected.status, b"quota-not-exceeded" in rejected.body) == (507, True)
    assert folder.encode() in rejected.body, "the explanation names the directory with the quota"
