"""The clients that a Django process shares."""

from __future__ import annotations

import atexit
import copy
from typing import Any, cast

from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed

from .._aio import AsyncClient
from .._client import Client
from .._errors import InvalidArgument
from .._fake import FakeAsyncClient, FakeClient
from .._workers._discovery import instance
from ._settings import read_settings
from ._tasks import discover

# Clients connect on first use, so threads that race to create one need no lock: setdefault() picks the winner.
_shared: dict[type, Any] = {}


def get_client() -> Client:
    """Return the process's client, which the setting FAIRLANE configures. It is thread-safe; do not close it."""
    return _shared.get(Client) or _shared.setdefault(Client, _create(Client))


def get_async_client() -> AsyncClient:
    """Return the process's client for async views, under ASGI or WSGI. Do not close it."""
    return _shared.get(AsyncClient) or _shared.setdefault(AsyncClient, _create(AsyncClient))


def _create(cls: type[Client | AsyncClient]) -> Any:
    given = read_settings()
    try:
        options: dict[str, Any] = {name.lower(): instance(given[name], name) for name in ("CODEC", "STORE") if name in given}
        options["middleware"] = [instance(one, "MIDDLEWARE") for one in given.get("MIDDLEWARE", ())]
        if given.get("FAKE") or given.get("EAGER"):
            return FakeClient(discover(), eager=given.get("EAGER", False), **options) if cls is Client else _async_fake(options)
        endpoints = given.get("ENDPOINTS") or ()
        options.update({name.lower(): given[name] for name in ("KEY", "TIMEOUT") if name in given})
        return cls(*([endpoints] if isinstance(endpoints, str) else endpoints), tls=instance(given.get("TLS"), "TLS"), **options)
    except InvalidArgument as error:
        raise ImproperlyConfigured(f"the setting FAIRLANE: {error.message}") from None


def _async_fake(options: dict[str, Any]) -> FakeAsyncClient:
    """Return a fake that has the same jobs as the one from ``get_client``."""
    fake = FakeAsyncClient(**options)
    fake._core = copy.copy(cast(FakeClient, get_client())._core)
    fake._core._on_loop = True
    return fake


@atexit.register
def _close() -> None:
    client = _shared.get(Client)
    _shared.clear()
    if client:
        client.close()


def _reset(setting: str, **_: Any) -> None:
    if setting == "FAIRLANE":
        _close()


setting_changed.connect(_reset)
