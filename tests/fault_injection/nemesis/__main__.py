"""``python -m tests.fault_injection.nemesis`` runs the fault injection test."""

import sys

from tests.fault_injection.nemesis.command import main

if __name__ == "__main__":
    sys.exit(main())
