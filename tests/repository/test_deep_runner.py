"""`make test-deep` reaches every deep test, and repeats exactly the parts that a change can affect."""

import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.deep.parts import DEPLOYMENT_PHASES, OWN_PARTS, PARTS, SEARCHES, Part, cases_of, select
from tests.deep.runner import Runner
from tests.deep.sources import Sources
from tests.deploy.scenario.phases import STEPS
from tests.support.repository import ROOT

FILES = {
    ".gitignore": "/.deep/\n/out/\n",
    "raftfs/node.py": "",
    "deploy/site.yml": "",
    "deploy/README.md": "",
    "docs/index.md": "",
    "scripts/tool.sh": "",
    "tests/__init__.py": "",
    "tests/conftest.py": "",
    "tests/support/__init__.py": "",
    "tests/support/both.py": "",
    "tests/support/direct.py": "import tests.support.indirect",
    "tests/support/indirect.py": "",
    "tests/support/unused.py": "",
    "tests/cases/__init__.py": "",
    "tests/cases/test_one.py": "from tests.support import both, direct",
    "tests/cases/recorded.json": "",
    "tests/cases/broken/sitecustomize.py": "",
    "tests/cases/elsewhere/__init__.py": "",
    "tests/cases/elsewhere/test_two.py": "",
    "tests/program/__init__.py": "",
    "tests/program/__main__.py": "from tests.support.both import x\nrun('tests.program.child', 'scripts/tool.sh')",
    "tests/program/child.py": "run(Path(__file__).with_name('sibling.py'))",
    "tests/program/sibling.py": "import tests.program.sets",
    "tests/program/sets/__init__.py": "importlib.import_module(name)",
    "tests/program/sets/one.py": "",
}
EXAMPLES = [
    Part("cases", "true tests/cases --ignore=tests/cases/elsewhere"),
    Part("program", "true -m tests.program"),
    Part("manual", "true", reads_manual=True),
]


@pytest.fixture
def tree(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "out").mkdir()
    identity = "-c user.name=test -c user.email=test@localhost -c commit.gpgsign=false"
    for arguments in ("init", "add .", f"{identity} commit -m first"):
        subprocess.run(["git", *arguments.split()], cwd=tmp_path, check=True, capture_output=True)
    return tmp_path


def remaining(tree, parts):
    return [part.name for part in Runner(tree).remaining(parts)]


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("raftfs/node.py", "cases program manual"),
        ("raftfs/new.py", "cases program manual"),
        ("deploy/site.yml", "cases program manual"),
        ("docs/index.md", "manual"),
        ("deploy/README.md", "manual"),
        ("tests/support/both.py", "cases program"),
        ("tests/support/indirect.py", "cases"),
        ("tests/conftest.py", "cases"),
        ("tests/cases/test_new.py", "cases"),
        ("tests/cases/recorded.json", "cases"),
        ("tests/cases/broken/sitecustomize.py", "cases"),
        ("tests/program/child.py", "program"),
        ("tests/program/sibling.py", "program"),
        ("tests/program/sets/one.py", "program"),
        ("scripts/tool.sh", "program"),
        ("tests/cases/elsewhere/test_two.py", ""),
        ("tests/support/unused.py", ""),
        ("out/ignored", ""),
    ],
)
def test_change_invalidates_the_parts_that_use_the_file(tree, changed, expected):
    Runner(tree).run(EXAMPLES)
    assert remaining(tree, EXAMPLES) == []
    with (tree / changed).open("a") as file:
        file.write("\n# changed")
    assert remaining(tree, EXAMPLES) == expected.split()


def test_deleted_file_changed_command_and_change_during_a_run_invalidate(tree):
    changing = Part("changing", "echo '# more' >> docs/index.md", reads_manual=True)
    Runner(tree).run([*EXAMPLES[:2], changing])
    assert remaining(tree, [*EXAMPLES[:2], changing]) == ["changing"]
    (tree / "tests/cases/test_one.py").unlink()
    assert remaining(tree, [EXAMPLES[0], Part("program", "true -m tests.program --longer")]) == ["cases", "program"]


def test_failed_part_remains_even_if_it_passed_before(tree, capsys):
    parts = [Part("random", "echo the cause; [ ! -e out/unlucky ]"), Part("later", "true", is_alone=True)]
    Runner(tree).run(parts[:1])
    (tree / "out/unlucky").touch()
    Runner(tree).run(parts)
    assert remaining(tree, parts) == ["random"]
    assert "the cause\nrandom FAILED at " in capsys.readouterr().out
    Runner(tree).report([*parts, Part("new", "true")])
    assert [line.split()[:2] for line in capsys.readouterr().out.splitlines()] == [
        ["Passed", "for"],
        ["later", "passed"],
        ["Remaining:"],
        ["random", "FAILED"],
        ["new"],
    ]


def test_two_parts_share_the_machine_unless_one_needs_it_alone(tree):
    def meeting(name, other):
        return Part(name, f"touch out/{name}; timeout 60 sh -c 'until [ -e out/{other} ]; do sleep 0.01; done'")

    exclusive = "mkdir out/machine && sleep 0.3 && rmdir out/machine"
    parts = [
        meeting("a", "b"),
        meeting("b", "a"),
        Part("before", exclusive),
        Part("alone", exclusive, is_alone=True),
        Part("after", exclusive),
    ]
    Runner(tree).run(parts)
    assert remaining(tree, parts) == []


def test_interrupted_run_ends_its_part_and_keeps_the_earlier_results(tree):
    endless = "trap 'touch out/cleaned; exit 0' INT; touch out/started; while :; do sleep 0.1; done"
    parts = [Part("first", "true", is_alone=True), Part("endless", endless)]
    program = (
        "from pathlib import Path; from tests.deep.parts import Part; from tests.deep.runner import Runner\n"
        f"Runner(Path({str(tree)!r})).run({parts!r})"
    )
    with subprocess.Popen([sys.executable, "-c", program], cwd=ROOT, stderr=subprocess.DEVNULL) as process:
        while not (tree / "out/started").exists():
            assert process.poll() is None
            time.sleep(0.02)
        process.send_signal(signal.SIGINT)
    assert (tree / "out/cleaned").exists()
    assert remaining(tree, parts) == ["endless"]


def test_every_test_file_belongs_to_exactly_one_part():
    selected = []
    for name in OWN_PARTS | SEARCHES:
        [part] = [part for part in PARTS if part.name == name]
        assert cases_of(name) in part.command or set(OWN_PARTS[name]) <= set(part.also_uses)
        words = shlex.split(cases_of(name))
        ignored = [ROOT / word.removeprefix("--ignore=") for word in words if word.startswith("--")]
        for top in (ROOT / word for word in words if not word.startswith("--")):
            assert top.exists()
            files = [top] if top.is_file() else top.rglob("test_*.py")
            selected += [file for file in files if not any(map(file.is_relative_to, ignored))]
    assert sorted(selected) == sorted(Path(ROOT, "tests").rglob("test_*.py"))


def test_every_phase_of_the_deployment_test_belongs_to_exactly_one_part():
    assert sorted(" ".join(DEPLOYMENT_PHASES.values()).split()) == sorted(step.name for step in STEPS)


def test_names_select_parts():
    assert len({part.name for part in PARTS}) == len(PARTS)
    assert [part.name for part in select("planted")] == ["planted"]
    assert [part.name for part in select("sites")] == ["sites-nemesis", "sites-planted"]
    assert select("site") == []


@pytest.mark.cluster  # parses most of the tests
def test_parts_of_this_repository_use_their_own_tests():
    sources = Sources(ROOT)
    used = {part.name: sources.used_by(part) for part in PARTS}

    use_all_tests = ("builds", "searches-other")  # the last one has the tests of the repository

    def users(path):
        return {name for name, paths in used.items() if path in paths and not name.startswith(use_all_tests)}

    assert users("docs/index.md") == {"manual"}
    assert users("bench/releases/driver.py") >= {"comparison"}
    assert users("tests/system/powercut/test_powercut.py") == {"power"}
    assert users("tests/client/api/test_long_histories.py") == {"searches-clients", "windows"}
    assert "nemesis" not in users("tests/conftest.py")
    assert users("raftfs/limits.py") == users("scripts/packages.sh") >= {"nemesis", "kubernetes"}


def test_skipped_part_says_why_and_does_not_count_as_passed(tree, capsys):
    parts = [Part("windows", "echo no Python for it; exit 77")]
    runner = Runner(tree)
    runner.run(parts)
    runner.report(parts)
    output = capsys.readouterr().out
    assert "no Python for it\nwindows was SKIPPED" in output
    assert "Passed for the present source: 0 of 1 parts\nSKIPPED:\n  windows" in output
    assert remaining(tree, parts) == []
