#!/usr/bin/env bash
# The tests of `make test-deep`, which take too long for every change. Needs root. If one part fails, the next ones
# still run.
#
#   scripts/deep.sh             all parts
#   scripts/deep.sh power data  only these
#   scripts/deep.sh tests/interfaces/s3    only what the part `searches` runs in this directory
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
bin=$PWD/.venv/bin

searches() { # all tests marked `deep` that no other part runs, with new random seeds
    RAFTFS_TEST_DAMAGE=360 RAFTFS_TEST_SEED=0 "$bin/python" -m pytest -m deep --hypothesis-profile search \
        --numprocesses 3 --dist worksteal --ignore tests/deploy --ignore tests/system/nemesis --ignore tests/system/powercut \
        --ignore tests/copying/replication/test_nemesis.py --ignore tests/system/interfaces --ignore tests/system/aging \
        --ignore tests/system/client_faults --ignore tests/system/alerts --ignore tests/system/ordinary_day \
        --ignore tests/system/exposure --ignore tests/docs/test_documents.py "$@"
}

run_part() {
    case $1 in
    tests*) searches "$1" || [ $? = 5 ] ;; # the directory may have no deep tests
    *) "$1" ;;
    esac
}

manual() { scripts/clients.sh && "$bin/python" -m pytest -m deep tests/docs/test_documents.py; } # every example, in order

general() { RAFTFS_LANE=off "$bin/python" -m pytest tests/common/http tests/server/api tests/server/frontend tests/system/fuzz tests/interfaces/s3 tests/system/security; } # no lane

api() { "$bin/python" -m tests.system.conformance --fuzz; }

power() {
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/python" -m pytest -m deep tests/system/powercut
}

planted() { "$bin/python" -m pytest -m deep tests/system/nemesis; }

nemesis() {
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/raftfs-nemesis" --nodes 3 --duration 180 --seed 1 &&
        "$bin/raftfs-nemesis" --nodes 3 --duration 5 --faults fill-store && # alone, so that no restart helps
        "$bin/raftfs-nemesis" --nodes 5 --duration 60 --seed 2 && # an even seed forces state snapshots
        "$bin/raftfs-nemesis" --nodes 3 --duration 120 --faults slow-disk,slow-disks,kill,kill-all,split,transfer &&
        "$bin/raftfs-nemesis" --nodes 3 --duration 180 --secure # with a new random seed
}

sites() { # two sites under the nemesis, and replicators that are broken on purpose
    "$bin/python" -m tests.copying.replication.nemesis && "$bin/python" -m pytest -m deep tests/copying/replication/test_nemesis.py
}

providers() { scripts/clients.sh && "$bin/python" -m pytest -m deep tests/system/s3_clients; } # SeaweedFS and Garage

recovery() { # backups, standbys and imports that are killed or run out of space
    [ -c /dev/fuse ] || modprobe fuse
    scripts/clients.sh && "$bin/python" -m pytest -m deep tests/system/recovery
}

mounts() {
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/python" -m tests.interfaces.mount.model_checking.checker --minutes 20
}

interfaces() { # the model checker across all interfaces, and the bugs of an earlier release that it must find
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/python" -m tests.system.interfaces --minutes 60 &&
        "$bin/python" -m tests.system.interfaces --minutes 15 --shortage &&
        "$bin/python" -m pytest -m deep tests/system/interfaces
}

exposure() { # the model checker of public access, and the faults of an earlier release that it must find
    "$bin/python" -m tests.system.exposure --episodes 200 && "$bin/python" -m pytest -m deep tests/system/exposure
}

aging() { # a simulated year, and leaks that its verdict must find
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/python" -m tests.system.aging --days 365 && "$bin/python" -m pytest -m deep tests/system/aging
}

day() { # an hour in which nothing may happen, 15 minutes of it on hard disks, and incidents that its verdict must find
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/python" -m tests.system.ordinary_day --minutes 60 &&
        "$bin/python" -m tests.system.ordinary_day --minutes 15 --hard-disks &&
        "$bin/python" -m pytest -m deep tests/system/ordinary_day
}

alerts() { "$bin/python" -m pytest -m deep tests/system/alerts; } # each critical alert fires and clears

syncs() { # clients that are killed, lose power or run out of space; the model of the two-way sync
    [ -c /dev/fuse ] || modprobe fuse
    "$bin/python" -m tests.system.client_faults --minutes 3 &&
        "$bin/python" -m pytest -m deep --numprocesses 2 tests/system/client_faults &&
        "$bin/python" -m tests.client.synchronization.two_way.model --minutes 20
}

machines() { # all phases, and the first ones again with Debian's Ansible and with the newest one
    local first_phases=("$bin/python" -m tests.deploy --only mistakes check-bare deploy full)
    scripts/clients.sh && scripts/packages.sh --ansible && scripts/conda_smoke.sh --install &&
        "$bin/python" -m tests.deploy &&
        RAFTFS_TEST_ANSIBLE_BIN=/usr/bin "${first_phases[@]}" &&
        RAFTFS_TEST_ANSIBLE_BIN=$PWD/.venv/clients/python/bin "${first_phases[@]}"
}

kubernetes() { scripts/clients.sh --kubernetes && "$bin/python" -m tests.kubernetes; }

packages() { "$bin/python" -m pytest -m deep tests/deploy; } # the Debian package, and the container image

windows() { scripts/packages.sh --wine && scripts/wine.sh --install && "$bin/python" -m tests.windows; } # under Wine

data() { "$bin/tox" run -e data; }

versions() { "$bin/tox" run -e lowest,client,newest,systems,sqlite,conda; }

pythons() { # Python 3.14 comes from a newer release of Debian, if this machine lacks it
    local found=() missing=()
    for minor in 12 13 14 15; do
        if "python3.$minor" -c "" 2>/dev/null; then found+=("py3$minor"); else missing+=("3.$minor"); fi
    done
    if [ ${#found[@]} -gt 0 ]; then
        "$bin/tox" run -e "$(IFS=,; echo "${found[*]}")" || return
    fi
    case " ${missing[*]} " in *" 3.14 "*) scripts/in_debian.sh forky tox run --workdir .tox/forky -e py314 || return ;; esac
    [ -z "${missing[*]/3.14/}" ] || echo "not tried, as this machine does not have it: Python ${missing[*]/3.14/}"
}

[ "$(id -u)" = 0 ] || { echo "deep.sh: network namespaces, machines that boot and power cuts need root" >&2; exit 2; }
scripts/packages.sh && scripts/clients.sh --sign-in || exit 2
export RAFTFS_TEST_ALL=1 # tests that this machine cannot run fail instead of being skipped
failed=()
for part in "${@:-searches manual general api nemesis planted sites providers recovery power mounts interfaces exposure aging day alerts syncs machines kubernetes packages windows data versions pythons}"; do
    for name in $part; do
        echo "=== $name"
        run_part "$name" || failed+=("$name")
    done
done
[ ${#failed[@]} -eq 0 ] || { echo "FAILED: ${failed[*]}" >&2; exit 1; }
echo "all passed"
