"""Access to the handlers of a state machine, to replace them with faulty ones."""

from raftfs.server.state import StateMachine
from raftfs.server.state.guards import Handler


def handlers_of(machine: StateMachine) -> dict[type, Handler]:
    return machine._applier.executor._handlers
