"""``python -m tests.system.exposure``: run episodes with consecutive seeds. Exits with 1 if one finds a difference."""

import argparse
import secrets
import sys
from collections import Counter

from tests.system.exposure.actions import ACTIONS
from tests.system.exposure.deployment import deploy
from tests.system.exposure.search import COMPARISONS, Scope, run_episode


def _action(text: str) -> str:
    if text.partition(":")[0] not in ACTIONS:
        raise argparse.ArgumentTypeError(f"choose from {', '.join(ACTIONS)}")
    return text


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.system.exposure", description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**9), help="that of the first episode")
    parser.add_argument("--episodes", type=int, default=1)
    parser.add_argument("--only", nargs="+", type=_action, default=(), metavar="ACTION[:VARIANT]")
    parser.add_argument("--compare", nargs="+", choices=COMPARISONS, default=tuple(COMPARISONS))
    parser.add_argument("--prefer-untried", action="store_true", help="try each variant before repeating any")
    parser.add_argument("--until", metavar="'VARIANT: KIND'", help="stop at this difference, instead of running on")
    return parser.parse_args()


def main() -> int:
    arguments = _parse_arguments()
    scope = Scope(arguments.only, arguments.compare, arguments.prefer_untried)
    counts = Counter[str]()
    found = Counter[str]()
    with deploy() as deployment:
        for seed in range(arguments.seed, arguments.seed + arguments.episodes):
            result = run_episode(deployment, seed, scope)
            counts += result.counts
            if result.difference is None:
                print(f"seed {seed}: {len(result.steps)} steps without a difference", flush=True)
            else:
                print(result, flush=True)
                found[f"{result.steps[-1].variant}: {result.difference.kind}"] += 1
            if arguments.until in found:
                break
    print(f"{counts.total()} steps had an effect: {dict(sorted(counts.items()))}")
    for name, count in found.items():
        print(f"found {name} ({count})")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
