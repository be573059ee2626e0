"""Common usage errors: each message says in one sentence how to fix the call."""

import inspect
import io
import pickle
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

import raftfs
from raftfs import AsyncClient, Client, errors

INVALID_CALLS = [
    (
        "write('AT/f', 'text')",
        "data must be bytes, not str; use write_text, or convert the text with text.encode()",
    ),
    (
        "append('AT/f', 'text')",
        "data must be bytes, not str; use write_text, or convert the text with text.encode()",
    ),
    ("write('AT/f', 5)", "data must be bytes, not int"),
    ("write('AT/f', None)", "data must be bytes, not NoneType"),
    ("write('AT/f', ['text'])", "file contents must be bytes, but the iterable yielded str"),
    ("write('AT/f', Path('/local'))", "data must be bytes, not PosixPath; use put to upload a local file"),
    ("write('AT/f', io.StringIO('text'))", "data must be bytes, not StringIO; open the file with 'rb'"),
    ("write(b'data', 'AT/f')", "a raftfs path must be a str or a PurePosixPath, not bytes"),
    ("write_text('AT/f', b'data')", "text must be a str, not bytes; use write for bytes"),
    ("read(None)", "a raftfs path must be a str or a PurePosixPath, not NoneType"),
    ("write('AT/no/f', b'')", "there is no directory AT/no; pass parents=True to create it"),
    ("write('AT/no/f', iter([b'']))", "there is no directory AT/no; pass parents=True to create it"),
    ("write_text('AT/no/f', '')", "there is no directory AT/no; pass parents=True to create it"),
    ("put('/dev/null', 'AT/no/f')", "there is no directory AT/no; pass parents=True to create it"),
    ("mkdir('AT/no/d')", "there is no directory AT/no; pass parents=True to create it"),
    ("copy('AT/f', 'AT/no/f')", "there is no directory AT/no; pass parents=True to create it"),
    ("compose('AT/no/f', ['AT/f'])", "there is no directory AT/no; pass parents=True to create it"),
    ("open('AT/no/f', 'wb')", "there is no directory AT/no; pass parents=True to create it"),
    ("rename('AT/none', 'AT/new')", "AT/none does not exist"),
    ("rename('AT/f', 'AT/d/x')", "AT/d/x already exists; pass replace=True to replace it"),
    ("trash.restore('AT/gone', 'AT/f')", "AT/f already exists; pass replace=True to replace it"),
    ("mkdir('AT/d')", "AT/d already exists; pass exist_ok=True to accept an existing directory"),
    ("mkdir('AT/f', exist_ok=True)", "AT/f already exists; it is a file"),
    ("rmdir('AT/d')", "directory AT/d is not empty; use remove with recursive=True to delete it with its contents"),
    ("rmdir('AT/f')", "AT/f is a file; use remove to delete a file"),
    ("remove('AT/d')", "AT/d is a directory; pass recursive=True to delete it with its contents"),
    ("read('AT/d')", "AT/d is a directory; use list to see its contents"),
    ("write('AT/d', b'')", "AT/d is a directory; include the file name in the target path"),
    ("open('AT/d', 'wb')", "AT/d is a directory; include the file name in the target path"),
    ("get('AT/d', '/dev/null')", "AT/d is a directory; use get_tree to download a directory"),
    ("get('AT/f', '/no/folder/f')", "[Errno 2] No such file or directory: '/no/folder/f'"),
    ("get_tree('AT/f', '/no/folder')", "AT/f is a file; use get to download a file"),
    ("put('/', 'AT/new')", "[Errno 21] Is a directory; use put_tree to upload a directory: '/'"),
    ("put_tree('/dev/null', 'AT/d')", "[Errno 20] Not a directory; use put to upload a file: '/dev/null'"),
    ("sync.copy('AT/d', '/d', to='http://a')", "`to` must be a client, such as raftfs.connect(url), not 'http://a'"),
    ("list('AT/f')", "AT/f is a file; use stat for a file"),
    (
        "write('AT/f', b'', metadata={'n': 5})",
        "metadata keys and values must be strings, not {'n': 5}; convert it to str",
    ),
    (
        "put('/dev/null', 'AT/f', metadata={'n': 5})",
        "metadata keys and values must be strings, not {'n': 5}; convert it to str",
    ),
    (
        "compose('AT/f', [], metadata={5: 'n'})",
        "metadata keys and values must be strings, not {5: 'n'}; convert it to str",
    ),
    (
        "write('AT/f', b'', metadata={'n': None})",
        "metadata keys and values must be strings, not {'n': None}; omit the key",
    ),
    ("write('AT/f', b'', metadata='n')", "metadata must be a dict such as {'author': 'ann'}, not 'n'"),
    ("set_metadata('AT/f', {'n': 5})", "metadata keys and values must be strings, not {'n': 5}; convert it to str"),
    ("write('AT/f', b'', if_match='r5')", "if_match must be a revision, such as entry.revision, not 'r5'"),
    ("write('AT/f', b'', ack='every')", "ack must be 'quorum' or 'all', not 'every'"),
    ("write('AT/f', b'', lease='name')", "lease must be the object from `with fs.lease(name) as lease`, not 'name'"),
    ("write('AT/f', b'', timeout='5')", "timeout must be a positive number of seconds, not '5'"),
    ("read('AT/f', timeout=0)", "timeout must be a positive number of seconds, not 0"),
    ("read('AT/f', start='1')", "start and stop must be integer byte offsets, not '1' and None"),
    ("compose('AT/f', 'AT/d/x')", "parts must be a list, such as ['AT/d/x']"),
]


@pytest.fixture
async def tree(fs: AsyncClient, folder: str) -> AsyncIterator[str]:
    """A directory that contains a file, a deleted file, and a subdirectory with a file."""
    await fs.write(f"{folder}/gone", b"", parents=True)
    await fs.remove(f"{folder}/gone")
    await fs.write(f"{folder}/f", b"data", parents=True)
    await fs.write(f"{folder}/d/x", b"data", parents=True)
    yield folder
    assert await fs.read(f"{folder}/f") == b"data", "a call with a mistake has changed something"


@pytest.mark.parametrize(("call", "says"), INVALID_CALLS, ids=[call for call, _ in INVALID_CALLS])
async def test_usage_error_suggests_a_fix(fs: AsyncClient, tree: str, call: str, says: str) -> None:
    done = eval(f"fs.{call.replace('AT', tree)}", {"fs": fs, "io": io, "Path": Path})
    with pytest.raises(Exception) as caught:
        _ = await done if inspect.isawaitable(done) else [each async for each in done]
    assert str(caught.value) == says.replace("AT", tree)
    if isinstance(caught.value, errors.RaftfsError):
        assert "True" not in caught.value.detail, "servers and the command show this text, too"
        assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ("write('AT/no/f', b'')", "do[0]: there is no directory AT/no; pass parents=True to create it"),
        ("append('AT/f', 'text')", "data must be bytes, not str; convert the text with text.encode()"),
        ("set_metadata('AT/f', {'n': 5})", "metadata keys and values must be strings, not {'n': 5}; convert it to str"),
    ],
)
async def test_usage_error_in_a_transaction_suggests_a_fix(
    fs: AsyncClient, blocking: Client, tree: str, change: str, says: str
) -> None:
    def add(tx: raftfs.Transaction) -> None:
        eval(f"tx.{change.replace('AT', tree)}", {"tx": tx})

    with pytest.raises((errors.NotFound, TypeError)) as caught:
        async with fs.transaction() as tx:
            add(tx)
    assert str(caught.value) == says.replace("AT", tree)
    with pytest.raises((errors.NotFound, TypeError)) as caught, blocking.transaction() as tx:
        add(tx)
    assert str(caught.value) == says.replace("AT", tree)


@pytest.mark.parametrize("call", ["write('/f', b'', overwrite=True)", "list('/', depth=1)", "read()"])
def test_wrong_argument_error_lists_the_valid_parameters(blocking: Client, call: str) -> None:
    name = call.partition("(")[0]
    with pytest.raises(TypeError) as caught:
        eval(f"fs.{call}", {"fs": blocking})
    assert str(caught.value).startswith(f"{name}() ")
    known = [each for each in inspect.signature(getattr(Client, name)).parameters if each != "self"]
    assert str(caught.value).endswith(f"; it takes {', '.join(known)}")


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        ("'10.0.0.1:7400'", "endpoint '10.0.0.1:7400' must look like http://10.0.0.1:7400"),
        ("'ftp://10.0.0.1'", "endpoint 'ftp://10.0.0.1' must look like http://host:port"),
        ("str(['http://a'])", "endpoint \"['http://a']\" must look like http://host:port"),
        (
            "'http://a:1 http://b:1'",
            "'http://a:1 http://b:1' is not a single URL: separate multiple URLs with commas, "
            "without brackets or quotes",
        ),
        ("7400", "an endpoint must be a str such as 'http://127.0.0.1:7400', not 7400"),
        ("b'http://a'", "an endpoint must be a str such as 'http://127.0.0.1:7400', not b'http://a'"),
        ("['http://a', None]", "an endpoint must be a str such as 'http://127.0.0.1:7400', not None"),
        ("'http://a', deadline_s='5'", "deadline_s must be a positive number of seconds, not '5'"),
        ("'http://a', token=5", "token must be a str, not int"),
        (
            "'http://a', timeout=5",
            "connect() got an unexpected keyword argument 'timeout'; it takes endpoints, deadline_s, attempt_s, "
            "connect_s, ca, cert, key, token, direct, jwt, connection",
        ),
    ],
)
def test_connect_explains_invalid_arguments(arguments: str, says: str) -> None:
    with pytest.raises((errors.ConfigError, TypeError)) as caught:
        eval(f"raftfs.connect({arguments})", {"raftfs": raftfs})
    assert str(caught.value) == says
