"""The value csi.existingDirectories, and what the setup Job gets from it."""

from typing import Any

import pytest

from tests.support.helm import REQUIRED, helm, render

pytestmark = pytest.mark.cluster


def test_the_setup_job_gets_each_entry_and_only_its_secrets() -> None:
    entries = [{"name": "rw", "path": "/volumes-old"}, {"name": "ro", "path": "/a: $(B)", "readOnly": True}]
    objects = render(csi={"enabled": True, "existingDirectories": entries})
    [job] = [one for (kind, name), one in objects.items() if kind == "Job" and "-setup-" in name]
    pod = job["spec"]["template"]["spec"]
    [command] = [one["command"] for one in pod["initContainers"] if one["name"] == "prepare"]
    assert [word for word in command if word.startswith(("--directory", "--secret-namespace"))] == [
        "--secret-namespace=csi-raftfs-tokens",
        "--directory=rw=writer:/volumes-old",
        "--directory=ro=reader:/a: $$(B)",
    ]
    [binding] = [
        one
        for (kind, _), one in objects.items()
        if kind == "RoleBinding"
        and one["metadata"]["namespace"] == "csi-raftfs-tokens"
        and one["subjects"][0]["name"] == pod["serviceAccountName"]
    ]
    [readable] = [rule for rule in objects["Role", binding["roleRef"]["name"]]["rules"] if "get" in rule["verbs"]]
    assert readable["resourceNames"] == ["directory-rw", "directory-ro"]


@pytest.mark.parametrize(
    ("entries", "message"),
    [
        ([{"name": "a", "path": "/k8s"}], "overlaps csi.root"),
        ([{"name": "a", "path": "/k8s/volumes"}], "overlaps csi.root"),
        ([{"name": "a", "path": "/k8s/volumes/.claims"}], "overlaps csi.root"),
        ([{"name": "a", "path": "/a/../k8s"}], "path"),
        ([{"name": "a", "path": "/"}], "path"),
        ([{"name": "a", "path": "/a", "readonly": True}], "readonly"),
        ([{"name": "a", "path": "/a"}, {"name": "a", "path": "/b"}], "two entries named a"),
    ],
)
def test_an_entry_that_would_allow_too_much_is_rejected(entries: list[Any], message: str) -> None:
    csi = {"enabled": True, "root": "/k8s/volumes", "existingDirectories": entries}
    done = helm("template", values=REQUIRED | {"csi": csi})
    assert done.returncode != 0
    assert message in done.stderr
