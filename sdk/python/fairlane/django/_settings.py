"""The setting FAIRLANE."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from .._options import unknown_option

_NAMES = ("ENDPOINTS", "KEY", "TLS", "TIMEOUT", "CODEC", "STORE", "MIDDLEWARE", "IMPORTS", "FAKE", "EAGER")


def read_settings() -> dict[str, Any]:
    """Return the setting. Errors never show a value, because one of them is the API key."""
    given: Any = getattr(settings, "FAIRLANE", {})
    if not isinstance(given, Mapping):
        raise ImproperlyConfigured('the setting FAIRLANE must be a dict, such as {"ENDPOINTS": ["10.0.0.11:7171"]}')
    for name, value in given.items():
        if name not in _NAMES:
            raise ImproperlyConfigured(f"the setting FAIRLANE has an {unknown_option(str(name), _NAMES).message}")
        if name in ("MIDDLEWARE", "IMPORTS") and not isinstance(value, (list, tuple)):
            raise ImproperlyConfigured(f'FAIRLANE["{name}"] must be a list')
        if name in ("FAKE", "EAGER") and not isinstance(value, bool):  # the string "0" would be true
            raise ImproperlyConfigured(f'FAIRLANE["{name}"] must be True or False')
    return dict(given)
