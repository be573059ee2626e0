"""A Celery application that sends itself one task, through a broker in the worker's memory."""

import asyncio
from pathlib import Path

import workload
from celery import Celery, signals

app = Celery(broker="memory://localhost")


@app.task
def work():
    asyncio.run(workload.run_async())
    workload.run()


@signals.worker_ready.connect
def send_task(**_):
    work.delay()


@signals.task_postrun.connect
def record_state(state, **_):
    Path("state").write_text(state)
