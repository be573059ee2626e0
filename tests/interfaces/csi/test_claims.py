"""Sizes, volume IDs and mount options, and what a claim and its StorageClass may ask for."""

from typing import Any

import pytest

from raftfs.errors import InvalidRequest
from raftfs.interfaces.csi.claims import check_claim, parse_size, persistent_volume
from raftfs.interfaces.csi.volumes import check_mount_options, volume_path

UID = "0b5c1a52-6a3e-4c0d-9f55-7d2f0e8a41bc"


def claim(annotations: dict[str, str] | None = None, **spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"namespace": "shop", "name": "uploads", "uid": UID, "annotations": annotations or {}},
        "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}} | spec,
    }


def storage_class(**fields: Any) -> dict[str, Any]:
    return {"metadata": {"name": "shared"}, "provisioner": "csi.raftfs", "reclaimPolicy": "Delete"} | fields


def test_quantities_are_parsed_exactly_and_rounded_up() -> None:
    sizes = {
        "1": 1,
        "1.5Gi": 1_610_612_736,
        "500M": 500_000_000,
        "1e9": 10**9,
        "12E3": 12_000,
        "1k": 1000,
        "1Ki": 1024,
        ".5Mi": 524_288,
        "+2.G": 2 * 10**9,
        "1.1G": 1_100_000_000,
        "1181116006400m": 1_181_116_007,
        "1e-3": 1,
        "0.001E": 10**15,
        "8Pi": 2**53,
        "9007199254740991": 2**53 - 1,
    }
    assert {text: parse_size(text) for text in sizes} == sizes
    for text in "", "0", "-1Gi", "1K", "1GB", "1 ", "Gi", "1e", "1e3Gi", "1E", "9Pi", "1e999999999", "1\n", "٣":
        with pytest.raises(InvalidRequest, match="between 1 byte and 8Pi"):
            parse_size(text)


def test_only_a_well_formed_volume_id_becomes_a_path() -> None:
    good = f"pvc-{UID}"
    assert volume_path("/volumes/", good) == f"/volumes/{good}"
    for bad in "", ".", "..", ".claims", "pvc-", UID, good.upper(), f"{good}/..", f"../{good}", f"{good}\n", good[:-1]:
        with pytest.raises(InvalidRequest, match="not a raftfs volume ID"):
            volume_path("/volumes", bad)


def test_mount_options_cannot_name_files_or_enable_devices() -> None:
    assert check_mount_options(["soft, timeo=50", "link=copy"]) == ["soft", "timeo=50", "link=copy"]
    for bad in "token=@/etc/shadow", "ro,ca=/x", "suid", "dev", "uid=root", "umask=9", "":
        with pytest.raises(InvalidRequest, match="is not supported"):
            check_mount_options([bad])


def test_usual_mount_options_are_accepted_and_cancel_no_restriction() -> None:
    defaults = ["defaults", "rw", "exec", "async", "allow_other", "nodiratime,relatime", "_netdev", "nofail"]
    effective = ["ro", "noexec", "noatime", "uid=1000680000", "gid=4294967294"]
    assert check_mount_options([*effective, *defaults]) == effective


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ({}, ("040777", "0", "0")),
        ({"gid": "2000"}, ("042770", "0", "2000")),
        ({"gid": "1000680000"}, ("042770", "0", "1000680000")),
        ({"csi.storage.k8s.io/fstype": "ext4"}, ("040777", "0", "0")),
        ({"uid": "033", "mode": "0750"}, ("040750", "33", "0")),
    ],
)
def test_parameters_set_the_attributes_of_the_top_directory(parameters, expected) -> None:
    attributes = check_claim(claim(), storage_class(parameters=parameters)).attributes
    assert (attributes["mode"], attributes["uid"], attributes["gid"]) == expected


@pytest.mark.parametrize(
    ("asked", "offered", "message"),
    [
        (claim(volumeMode="Block"), {}, "volumeMode: Filesystem"),
        (claim(dataSource={"name": "other"}), {}, "use the annotation raftfs/restore-from"),
        (claim(dataSourceRef={"name": "other"}), {}, "use the annotation raftfs/restore-from"),
        (claim(selector={"matchLabels": {"a": "b"}}), {}, "selector"),
        (claim(volumeAttributesClassName="fast"), {}, "attributes classes"),
        (claim({"raftfs/restore": "uploads"}), {}, "raftfs/restore is unknown"),
        (claim(), {"parameters": {"group": "1"}}, "'group' is unknown.*StorageClass shared"),
        (claim(), {"parameters": {"mode": "rwx"}}, "octal"),
        (claim(), {"parameters": {"gid": "4294967295"}}, "numeric ID"),
        (claim(), {"mountOptions": ["vers=4"]}, "'vers=4' is not supported.*StorageClass shared"),
        (claim(), {"mountOptions": ["gid=4294967295"]}, "numeric ID up to 4294967294"),
        (claim(), {"mountOptions": ["cache_dir=/var/cache"]}, "would fill the node's disk"),
        (claim(), {"mountOptions": ["strictatime"]}, "never updates access times"),
        (claim(), {"allowedTopologies": [{}]}, "allowedTopologies"),
    ],
)
def test_what_a_volume_would_not_provide_is_rejected_by_name(asked, offered, message) -> None:
    with pytest.raises(InvalidRequest, match=message):
        check_claim(asked, storage_class(**offered))


def test_a_volume_that_is_also_writable_is_not_mounted_read_only() -> None:
    volume = persistent_volume(claim(accessModes=["ReadOnlyMany", "ReadWriteMany"]), storage_class(), "tokens")
    assert volume["spec"]["accessModes"] == ["ReadWriteMany", "ReadOnlyMany"]
