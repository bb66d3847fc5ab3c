"""The Django app, which provides the command ``fairlane_worker`` and checks the setting FAIRLANE."""

from __future__ import annotations

from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.core.exceptions import ImproperlyConfigured

from ._settings import read_settings


class FairlaneConfig(AppConfig):
    """The app has no models."""

    name = "fairlane.django"
    label = "fairlane"

    def ready(self) -> None:
        checks.register(_check_settings)


def _check_settings(**_: Any) -> list[checks.CheckMessage]:
    try:
        read_settings()
    except ImproperlyConfigured as error:
        return [checks.Error(str(error), id="fairlane.E001")]
    return []
