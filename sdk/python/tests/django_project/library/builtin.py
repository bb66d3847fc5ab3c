"""Tasks of django.tasks."""

import asyncio
import contextlib
import os
import sys
import time

from django.dispatch import receiver
from django.tasks import task
from django.tasks.signals import task_enqueued, task_finished, task_started

from fairlane import Discard, RetryAfter, current_run
from fairlane.django.backend import defaults

from .models import Book

QUEUE = os.environ["QUEUE"]
signals = []


@receiver([task_enqueued, task_started, task_finished])
def record(task_result, **_):
    signals.append((task_result.status, len(task_result.errors)))


@task(queue_name=QUEUE)
def join(first, second="b"):
    return {"joined": (first, second)}


@task(queue_name=QUEUE, takes_context=True)
async def second_try(context):
    if context.attempt == 1:
        raise OSError("not yet")
    return [context.attempt, context.task_result.id, await Book.objects.acount()]


@defaults(max_attempts=3)
@task(queue_name=QUEUE)
def fail(text):
    raise KeyError(text)


@task(queue_name=QUEUE)
def block():
    while not current_run.get().stopped():
        time.sleep(0.02)


@task(queue_name=QUEUE, backend="immediate")
def elsewhere(using=None):
    return os.getpid()


def plain(number):
    return number + 1


later = task(plain, queue_name=QUEUE)


@task(queue_name=QUEUE, takes_context=True)
def start_time(context):
    return context.task_result.task.run_after.isoformat()


@task(queue_name=QUEUE)
def total(numbers):
    import numpy

    return {"total": numpy.array(numbers).sum()}


@task(queue_name=QUEUE)
def end(how):
    if how == "exit":
        sys.exit(1)
    if how == "nested":
        Book.objects.get(title="missing")
    if how == "syntax":
        compile("a b", "<text>", "exec")
    if how == "unloaded":
        import wave

        raise wave.Error("bad header")
    if how == "check":
        current_run.get().stopped(60)
        current_run.get().check()
    raise Discard("KeyError: not really") if how == "discard" else RetryAfter(0)


@task(queue_name=QUEUE)
def approval():
    with contextlib.suppress(BaseException):
        return current_run.get().wait_for_signal("approved", 3600)


@task(queue_name=QUEUE)
async def sleep():
    await asyncio.sleep(60)


def undeclared():
    raise AssertionError("a job selected a function that is not a task")
