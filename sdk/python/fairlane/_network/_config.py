"""What a client is told: by its arguments, else by FAIRLANE_* variables."""

from __future__ import annotations

import os
import socket
import ssl
import sys
from collections.abc import Iterable
from dataclasses import dataclass

from .._codec import Codec
from .._conversion._payloads import Payloads
from .._errors import InvalidArgument
from .._middleware import Middleware, checked_middleware
from .._store import Store
from ._address import Address, parse_list
from ._key import Key, take_from
from ._settings import variable
from ._tls import TLS, fixed, tls_from_environment


@dataclass(frozen=True)
class Config:
    """Settings of one client."""

    addresses: tuple[Address, ...]
    tls: TLS | None
    key: Key
    name: str
    payloads: Payloads
    middleware: tuple[Middleware, ...]


def process_name() -> str:
    """Name the process as operators see it."""
    directory, program = os.path.split(sys.argv[0] if sys.argv else "")
    if program == "__main__.py":  # python -m PACKAGE
        program = os.path.basename(directory)
    return f"{socket.gethostname()}/{program or 'python'}"[:100]


def settings(
    endpoints: Iterable[str],
    tls: ssl.SSLContext | None,
    key: str | None,
    codec: Codec | None,
    store: Store | None = None,
    middleware: Iterable[Middleware] = (),
) -> Config:
    """Read the settings; nothing is connected yet."""
    secure = fixed(tls) if tls else tls_from_environment()
    texts = list(endpoints) or [variable("FAIRLANE_ENDPOINTS") or variable("FAIRLANE_ENDPOINT") or "127.0.0.1:7171"]
    for text in texts:
        if not isinstance(text, str):
            raise InvalidArgument(
                f"endpoint {text!r} is not a string; pass each one separately: Client('10.0.0.11:7171', '10.0.0.12:7171')"
            )
    texts, in_address = take_from(texts)
    addresses = parse_list(texts, secure is not None)
    if not addresses:
        raise InvalidArgument("no endpoint given: specify at least one, for example 127.0.0.1:7171")
    shown = Key(key, in_address)
    shown.warn(addresses)
    return Config(tuple(addresses), secure, shown, process_name(), Payloads(codec, store), checked_middleware(middleware))
