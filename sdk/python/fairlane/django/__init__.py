"""Fairlane for Django 4.2 and later. Add ``"fairlane.django"`` to INSTALLED_APPS; see docs/howto/django.md."""

from ._clients import get_async_client, get_client
from ._commit import enqueue_on_commit

__all__ = ["enqueue_on_commit", "get_async_client", "get_client"]
