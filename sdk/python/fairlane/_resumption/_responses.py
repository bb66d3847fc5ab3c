"""The part of an HTTP response that a step's saved error keeps. The request, which has the credentials, is never saved."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

_SECRET = re.compile(r"cookie|authorization|secret|password|session|signature|jwt|key$|token$|auth$")


def public_headers(headers: Any) -> dict[str, str]:
    """Return the headers whose names do not suggest a credential."""
    lowered = {str(name).lower(): str(value) for name, value in headers.items()}
    return {name: value for name, value in lowered.items() if not _SECRET.search(name)}


class Headers(Mapping[str, str]):
    """Saved headers, whose names are case-insensitive."""

    def __init__(self, lowered: dict[str, str]) -> None:
        self._lowered = lowered

    def __getitem__(self, name: str) -> str:
        return self._lowered[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._lowered)

    def __len__(self) -> int:
        return len(self._lowered)


@dataclass
class SavedResponse:
    """Stands in for a response of httpx or requests in a replayed error."""

    status_code: int
    headers: Headers
    reason: str
    text: str
    _truth: bool  # an unsuccessful response of requests is false

    def __post_init__(self) -> None:
        self.reason_phrase = self.reason
        self.content = self._content = self.text.encode()
        self.ok = self.status_code < 400
        self.is_error = not self.ok
        self.is_success, self.is_client_error, self.is_server_error = (self.status_code // 100 == group for group in (2, 4, 5))

    def __bool__(self) -> bool:
        return self._truth

    def json(self) -> Any:
        """Parse the body."""
        return json.loads(self.text)


def dump_response(response: Any, limit: int) -> list[Any]:
    """Return the arguments of ``load_response``. Texts have at most ``limit`` characters, and an unread body stays unread."""
    body = getattr(response, "_content", None)
    headers = {name: value for name, value in public_headers(response.headers).items() if len(value) <= limit}
    reason = getattr(response, "reason_phrase", None) or getattr(response, "reason", None) or ""
    text = body[:limit].decode(errors="replace") if isinstance(body, bytes) else ""
    return [int(response.status_code), headers, str(reason), text, bool(response)]


def load_response(status: int, headers: dict[str, str], reason: str, text: str, truth: bool) -> SavedResponse:
    """Restore what ``dump_response`` returned."""
    return SavedResponse(status, Headers(headers), reason, text, truth)
