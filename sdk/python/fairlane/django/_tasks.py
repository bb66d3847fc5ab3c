"""Finds the tasks of a Django project."""

from __future__ import annotations

from typing import Any

import django
from django.apps import apps
from django.utils.module_loading import module_has_submodule

from .._task import Task
from .._workers._discovery import import_modules, members, runnable
from ._settings import read_settings

HAS_TASKS = django.VERSION >= (6, 0)  # django.tasks


def discover() -> list[Task[Any, Any]]:
    """Import ``tasks`` of every installed app and FAIRLANE["IMPORTS"], and return the tasks of both APIs."""
    names = [f"{app.name}.tasks" for app in apps.get_app_configs() if module_has_submodule(app.module, "tasks")]
    modules = list(import_modules([*names, *read_settings().get("IMPORTS", ())]))
    tasks = members(modules, Task)
    if HAS_TASKS:
        from .backend import declared_tasks

        tasks += declared_tasks(modules)
    return runnable(tasks)
