"""The seeded fault test of the commands that use a client's own disk (tests/README.md). Needs root.

In each round, users change files, the command runs under one or two faults, and is then repeated until it succeeds.
Start reading at ``rounds``. ``python -m tests.system.client_faults --scenario NAME --seed N`` repeats one seed.

To cover another command, add a module to ``scenarios/`` with a subclass of ``scenario.Scenario`` that has a ``name``.
It is found automatically. ``scenarios/two_way_sync.py`` is an example. A scenario provides:

- ``change()``: what users do before the command, in ``self.local`` and, through ``self.store``, in ``self.top``.
- ``run(fault)``: usually ``return self.machine.run(["get", ...], fault)``. ``machine.start`` leaves a command running.
- ``check_nothing_lost()``: what holds after every run, however it ended. Use ``require``.
- ``check_finished()``: what exit status 0 promises, even if the power is cut immediately afterwards.
- ``operations``: about how many file operations a run makes. The log of a seed shows the real numbers.
- ``planted_bugs``: module-level functions that break the client's process, which the checks must detect.
"""
