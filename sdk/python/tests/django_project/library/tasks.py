import os

from asgiref.sync import sync_to_async
from django.db import connection, transaction

from fairlane import task

from .models import Book

QUEUE = os.environ["QUEUE"]


@task("add", queue=QUEUE, max_attempts=1)
def add(titles: list[str]) -> int:
    Book.objects.bulk_create(Book(title=title) for title in titles)
    return Book.objects.count()


def _count(then: str) -> int:
    count = Book.objects.count()
    if then == "break":
        connection.connection.close()
    if then == "leak":
        transaction.atomic().__enter__()
        Book.objects.create(title="never committed")
    return count


@task("count", queue=QUEUE, max_attempts=1)
def count(then: str) -> int:
    return _count(then)


@task("count_async", queue=QUEUE, max_attempts=1)
async def count_async(then: str) -> int:
    return await sync_to_async(_count)(then)
