"""Runs the workload in the cells of an IPython kernel, and prints all their output."""

from jupyter_client import KernelManager

CELLS = ["import workload", "print(workload.run())", "print(await workload.run_async())"]

manager = KernelManager(transport="ipc", ip="kernel", shutdown_wait_time=120)
manager.start_kernel()
process = manager.provisioner.process
client = manager.client()
client.start_channels(hb=False)
try:
    client.wait_for_ready(timeout=120)
    for cell in CELLS:
        client.execute_interactive(cell, timeout=120, allow_stdin=False)
finally:
    client.stop_channels()
    manager.shutdown_kernel()
assert process.returncode == 0
