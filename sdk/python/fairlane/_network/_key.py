"""The API key that calls show."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable, Sequence

from .._errors import FairlaneError, InvalidArgument
from ._address import Address, is_loopback
from ._http import clock
from ._settings import decode, read_file, variable

_FORM = re.compile(r"\bflk_[0-9A-Za-z]{43}\b", re.ASCII)
# An address may carry a key: http://web:flk_...@10.0.0.11:7171.
_IN_ADDRESS = re.compile(r"[^/@,;\s\"']*(flk_[0-9A-Za-z]{43}):?@")
_REFUSED = {"NO_KEY", "BAD_KEY", "KEY_ENDED"}
READ_AGAIN = 60.0  # seconds after which the file is read again


def is_key_refusal(error: FairlaneError) -> bool:
    """Report whether the cluster takes nothing from this caller, unless it shows another key."""
    return error.reason in _REFUSED


def parse(text: str, where: str) -> str:
    """Find the key in a text, which may be quoted or a line of settings. No error repeats the text."""
    found = _FORM.findall(text)
    if len(found) != 1:
        raise InvalidArgument(
            f"{where} must contain exactly one API key (flk_ followed by 43 letters and digits). "
            "An admin can create one with fairlane key create"
        )
    return str(found[0])


def take_from(endpoints: Iterable[str]) -> tuple[list[str], str]:
    """Take the key out of addresses."""
    texts = list(endpoints)
    keys = {key for text in texts for key in _IN_ADDRESS.findall(text)}
    if len(keys) > 1:
        raise InvalidArgument("the endpoints contain different API keys; remove all but one")
    return [_IN_ADDRESS.sub("", text) for text in texts], keys.pop() if keys else ""


class Key:
    """A key that was given, or stands in a file, which is read again after it was rotated."""

    def __init__(self, given: str | None, in_address: str) -> None:
        self._file = ""
        self._read_at = 0.0
        in_environment = variable("FAIRLANE_API_KEY")
        if given:
            self._value = parse(given, "key")
        elif in_address:
            self._value = in_address
        elif in_environment:
            self._value = parse(in_environment, "FAIRLANE_API_KEY")
        else:
            self._value = ""
            self._file = variable("FAIRLANE_API_KEY_FILE")
            if _FORM.search(self._file):  # the error for a missing file would repeat it
                raise InvalidArgument("FAIRLANE_API_KEY_FILE contains an API key instead of a path; set FAIRLANE_API_KEY instead")
            if self._file:
                self._read()

    def __repr__(self) -> str:
        return "<API key>" if self._value else "<no API key>"

    def current(self) -> str:
        """Give the key, empty if there is none."""
        if self._file and clock() - self._read_at >= READ_AGAIN:
            self._read()
        return self._value

    def renewed(self, refused: str) -> bool:
        """Report whether there is another key than the one that was refused."""
        if self._file and self._value == refused:
            self._read()
        return self._value != refused

    def _read(self) -> None:
        self._read_at = clock()
        try:
            self._value = parse(decode(read_file(self._file)), f"the file {self._file}")
        except (OSError, InvalidArgument) as error:
            if not self._value:  # else it may be written just now
                raise InvalidArgument(f"FAIRLANE_API_KEY_FILE: {getattr(error, 'message', error)}") from None

    def warn(self, addresses: Sequence[Address]) -> None:
        """Say that others can read the key on its way."""
        for address in addresses:
            if self._value and not address.tls and not is_loopback(address.host):
                logging.getLogger("fairlane").warning(
                    "the API key is sent to %s unencrypted, so anyone who can read the traffic can use it; enable TLS on the nodes", address
                )
                return
