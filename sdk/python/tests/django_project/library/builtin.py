"""Tasks of django.tasks."""

import os
import time

from django.dispatch import receiver
from django.tasks import task
from django.tasks.signals import task_enqueued, task_finished, task_started

from fairlane import current_run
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


def undeclared():
    raise AssertionError("a job selected a function that is not a task")
