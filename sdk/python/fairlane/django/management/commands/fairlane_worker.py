"""The command ``manage.py fairlane_worker``."""

from __future__ import annotations

import logging
import sys
from argparse import ArgumentParser, Namespace
from dataclasses import dataclass
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand
from django.db import connections

from ...._client import Client
from ...._errors import InvalidArgument
from ...._fake import FakeClient
from ...._task import Task
from ...._workers import _command, _flags, _reload
from ..._clients import get_client
from ..._tasks import discover


@dataclass(frozen=True)
class _Project(_command.Application):
    def tasks(self) -> list[Task[Any, Any]]:
        if tasks := discover():
            return tasks
        raise InvalidArgument(
            'no tasks found; define them in tasks.py of an installed app or in a module of FAIRLANE["IMPORTS"]. '
            "For django.tasks, also set the BACKEND in TASKS to fairlane.django.backend.FairlaneBackend"
        )

    def client(self) -> Client:
        try:
            client = get_client()
        except ImproperlyConfigured as error:
            raise InvalidArgument(str(error)) from None
        if isinstance(client, FakeClient):
            raise InvalidArgument("a worker needs a cluster; remove FAKE and EAGER from the setting FAIRLANE")
        return client

    def default_logging(self) -> None:
        super().default_logging()
        if settings.DEBUG and settings.LOGGING_CONFIG:  # Django's own handler prints these
            logging.root.handlers[0].addFilter(lambda record: record.name.partition(".")[0] != "django")


class Command(BaseCommand):
    """Runs a worker for the project's tasks."""

    help = "Run the tasks in tasks.py of the installed apps. SIGTERM starts a graceful shutdown."
    requires_system_checks: Any = ()

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--skip-checks", action="store_true", help="skip Django's system checks")
        _flags.add_flags(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        # The checks import the URLconf and with it most of the project, whose errors must not end the reloader.
        if not options["skip_checks"] and (not options["reload"] or _reload.supervised()):
            self.check()
            connections.close_all()
        if status := _command.run(Namespace(**options), _Project(())):
            sys.exit(status)
