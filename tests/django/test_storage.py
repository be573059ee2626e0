"""``raftfs.django.Storage`` under Django's own fields and commands, on the cluster of the pytest plugin."""

import io
import os
import re
import threading
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import django
import pytest
from django.conf import settings
from django.contrib.staticfiles.storage import ManifestFilesMixin
from django.core.exceptions import SuspiciousFileOperation
from django.core.files import File
from django.core.files.base import ContentFile
from django.core.files.storage import FileSystemStorage, default_storage, storages
from django.core.files.uploadedfile import TemporaryUploadedFile
from django.core.management import call_command
from django.db import connection, models, transaction
from django.db.migrations.writer import MigrationWriter
from django.test import override_settings
from django.utils.deconstruct import deconstructible

from raftfs import Client, limits
from raftfs.client.connections import Connection
from raftfs.common.net.tokens import make_token
from raftfs.django import Storage
from tests.support.repository import ROOT


class ManifestStorage(ManifestFilesMixin, Storage):
    pass


@pytest.fixture(autouse=True)
def project(raftfs_client: Client) -> Iterator[None]:
    """Configure Django with the settings from the manual."""
    if not settings.configured:
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        settings.configure(
            INSTALLED_APPS=["django.contrib.staticfiles"],
            DATABASES={"default": database},
            LOGGING_CONFIG=None,
            STATIC_URL="/static/",
            TIME_ZONE=None,
        )
        django.setup()
    manual = (ROOT / "docs/how-to/django.md").read_text(encoding="utf-8")
    (block,) = re.findall(r"```python\n(.*?)```", manual, re.DOTALL)
    names: dict[str, Any] = {}
    exec(block, names)
    with override_settings(STORAGES=names["STORAGES"]):
        yield


def test_file_field_saves_reopens_and_deletes_an_upload(raftfs_client: Client) -> None:
    class Document(models.Model):
        file = models.FileField(upload_to="papers")

        class Meta:
            app_label = "shop"

    with connection.schema_editor() as editor:
        editor.create_model(Document)
    data = os.urandom(3 * 2**20)
    with TemporaryUploadedFile("é b.pdf", "text/html", len(data), None) as upload:
        upload.write(data)
        Document.objects.create(file=upload)
    field = Document.objects.get().file
    assert (field.size, field.url) == (len(data), "https://files.example.org/v1/files/shop/media/papers/%C3%A9_b.pdf")
    assert raftfs_client.stat("/shop/media/papers/é_b.pdf").content_type == "application/pdf"
    for _ in range(2):
        with field.open():
            assert b"".join(field.chunks()) == data
    assert (default_storage.listdir(""), default_storage.listdir("papers")) == ((["papers"], []), ([], ["é_b.pdf"]))
    field.delete()
    assert not raftfs_client.exists("/shop/media/papers/é_b.pdf")


def test_simultaneous_uploads_of_one_name_are_all_kept() -> None:
    all_have_a_name = threading.Barrier(8, timeout=60)

    class Racing(Storage):
        def get_available_name(self, name: str, max_length: int | None = None) -> str:
            if (found := super().get_available_name(name, max_length)) == name:
                all_have_a_name.wait()
            return found

    storage = Racing()
    with ThreadPoolExecutor(8) as pool:
        names = list(pool.map(lambda n: storage.save("portrait.jpg", ContentFile(f"{n}"), max_length=14), range(8)))
    assert [storage.client.read(f"/{name}") for name in names] == [b"%d" % n for n in range(8)]
    assert (names.count("portrait.jpg"), max(map(len, names))) == (1, 14)


@pytest.mark.parametrize("name", ["day/", "day/."])
def test_name_of_a_directory_never_becomes_a_file(name: str) -> None:
    storage = Storage("/d", allow_overwrite=True)
    with pytest.raises(SuspiciousFileOperation):
        storage.save(name, ContentFile(b"x"))
    with pytest.raises(IsADirectoryError):
        storage.open(name, "wb")
    assert not storage.exists("day")


def test_streams_are_saved_and_overwriting_is_optional() -> None:
    class Stream:
        read = io.BytesIO(b"streamed").read

    storage = Storage("/d", allow_overwrite=True)
    for content, stored in ((io.StringIO("é"), "é".encode()), (Stream(), b"streamed"), (File(io.BytesIO()), b"")):
        assert storage.save("a", content) == "a"
        assert storage.client.read("/d/a") == stored


@pytest.mark.parametrize("overrides_save", [False, True])
def test_a_large_stream_is_saved_although_its_name_is_taken_meanwhile(overrides_save: bool, tmp_path: Path) -> None:
    class Reversing(Storage):
        def _save(self, name: str, content: Any) -> str:
            return super()._save(name, ContentFile(b"".join(content.chunks())[::-1]))

    class Overtaken(Reversing if overrides_save else Storage):  # type: ignore[misc]
        def get_available_name(self, name: str, max_length: int | None = None) -> str:
            found = super().get_available_name(name, max_length)
            self.client.write("/a", b"first")
            return found

    class Stream:
        read = io.BytesIO(data := os.urandom(limits.WRITTEN_PART_BYTES + 100_000)).read

    storage = Overtaken()
    with override_settings(FILE_UPLOAD_TEMP_DIR=None if overrides_save else tmp_path / "missing"):
        name = storage.save("a", Stream())
    assert storage.client.read("/a") == b"first"
    assert storage.client.read(f"/{name}") == (Stream.data[::-1] if overrides_save else Stream.data)


def test_a_stored_file_can_be_saved_under_another_name() -> None:
    storage = Storage("/d")
    for data in (b"small", os.urandom(100_000)):
        with storage.open(storage.save("a", ContentFile(data))) as original:
            for content in (original, File(original)):
                assert storage.client.read(f"/d/{storage.save('copy', content)}") == data


def test_lines_are_those_of_a_local_django_file() -> None:
    storage = Storage("/d")
    data = b"a\rb\r\n\n" + b"x" * 300_000 + b"\r\nc\x0c\rend"
    storage.client.write("/d/f", data, parents=True)
    with storage.open("f") as file:
        assert list(file) == list(file) == list(ContentFile(data))
    with storage.open("f", "r") as file:
        assert list(file) == list(File(file.file))


def test_open_files_are_written_atomically_and_names_stay_inside_the_location() -> None:
    storage = Storage("/d")
    with storage.open("e/f", "w") as file:
        file.write("first")
    with pytest.raises(KeyError), storage.open("e/f", "wb") as file:  # noqa: PT012
        file.write(b"half")
        raise KeyError
    with storage.open("e/f", "r") as file:
        assert (file.read(), file.size) == ("first", 5)
    assert storage.get_modified_time("e/f") == storage.client.stat("/d/e/f").modified
    with override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo"):
        assert storage.get_created_time("e/f").hour == (storage.client.stat("/d/e/f").created.hour + 9) % 24
    for name in ("e/f/below", "e/f", "e/f", "e"):
        storage.delete(name)
        assert not storage.exists(name)
    with pytest.raises(FileNotFoundError):
        storage.open("e/f")
    for name in ("../x", "/x", "e/../../x", "..\\x", "../d2"):
        with pytest.raises(SuspiciousFileOperation):
            storage.open(name)


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_a_forked_process_can_use_the_storage() -> None:
    default_storage.save("parent", ContentFile(b""))
    if not (child := os.fork()):
        try:
            default_storage.save("child", ContentFile(b""))
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    assert default_storage.listdir("") == ([], ["child", "parent"])


def test_collectstatic_uploads_only_changes_and_the_urls_work(raftfs_client: Client, tmp_path: Path) -> None:
    def collect(**options: Any) -> str:
        return str(call_command("collectstatic", interactive=False, stdout=io.StringIO(), **options))

    (tmp_path / "css").mkdir()
    (tmp_path / "css/site.css").write_text("a { background: url(../logo.svg) }")
    (tmp_path / "logo.svg").write_text("<svg/>")
    with override_settings(STATICFILES_DIRS=[tmp_path]):
        assert "2 static files copied" in collect()
        assert "2 unmodified" in collect()
        manifest = {"BACKEND": f"{__name__}.ManifestStorage", "OPTIONS": {"location": "/shop/static"}}
        with override_settings(STORAGES={"staticfiles": manifest}):
            collect(clear=True)
            raftfs_client.shares.create("/shop/static", public=True, listing=False)
            with urllib.request.urlopen(storages["staticfiles"].url("css/site.css") + "?public=true") as response:
                assert response.headers["Content-Type"] == "text/css"
                assert storages["staticfiles"].stored_name("logo.svg") in response.read().decode()


def test_closed_file_rejects_writes() -> None:
    with default_storage.open("closed.txt", "wb") as file:
        file.write(b"in time")
    for call in (lambda: file.write(b"late"), lambda: file.writelines([b"late"]), file.truncate):
        with pytest.raises(ValueError, match="closed"):
            call()
    with file.open("rb"):
        assert file.read() == b"in time"


def test_urls_are_those_of_the_local_storage() -> None:
    for name in ("a", "/a", "a/b c/", "a\\b", ""):
        assert Storage("/d", "/media/").url(name) == FileSystemStorage("/d", "/media/").url(name)
    assert Storage("/d", "/media/").url(None) == "/media/"


def test_exports_see_the_rows_of_the_callers_transaction(raftfs_client: Client) -> None:
    class Export(File):
        def chunks(self, chunk_size: int | None = None) -> Iterator[bytes]:
            for row in connection.cursor().execute("select id from orders"):
                yield b"%d," % row

    with transaction.atomic():
        connection.cursor().execute("create table orders as select 1 as id union select 2")
        raftfs_client.write("/written", Export(None).chunks())
        Storage().save("saved", Export(None))
        transaction.set_rollback(True)
    assert raftfs_client.read("/written") == raftfs_client.read("/saved") == b"1,2,"


@deconstructible
class TenantStorage(Storage):
    def __init__(self, secret: str) -> None:
        super().__init__("/tenant", token=secret)


def test_no_credential_reaches_a_migration(tmp_path: Path) -> None:
    def serialized(storage: Storage) -> str:
        with storage.client:
            return str(MigrationWriter.serialize(storage)[0])

    token = make_token()
    url = "http://127.0.0.1:1"
    assert serialized(Storage("/a", token=token)) == "raftfs.django.Storage('/a')"
    assert serialized(Storage("/a", jwt="e30.e30.c2ln")) == "raftfs.django.Storage('/a')"
    through_connection = Storage(connection=Connection("prod", (url,), token=token))
    assert serialized(through_connection) == f"raftfs.django.Storage(endpoints=['{url}'])"
    assert serialized(TenantStorage(token)).endswith(".TenantStorage(None)")
    assert serialized(TenantStorage(secret=token)).endswith(".TenantStorage(secret=None)")
    (tmp_path / "token").write_text(token)
    reference = f"@{tmp_path / 'token'}"
    assert serialized(Storage(token=reference)) == f"raftfs.django.Storage(token={reference!r})"
