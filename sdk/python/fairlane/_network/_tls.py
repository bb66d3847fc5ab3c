"""The TLS settings in FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY, whose files are read for each new connection."""

from __future__ import annotations

import getpass
import logging
import os
import re
import ssl
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, suppress

from .._errors import InvalidArgument
from .._once import warn_once
from ._settings import decode, read_file, variable

CA, CERT, KEY = "FAIRLANE_TLS_CA", "FAIRLANE_TLS_CERT", "FAIRLANE_TLS_KEY"

TLS = Callable[[], ssl.SSLContext]  # returns the context for a new connection


def tls_from_environment() -> TLS | None:
    """Return the settings that the environment variables describe, or None if they are not set."""
    paths = {name: path for name in (CA, CERT, KEY) if (path := variable(name))}
    if KEY in paths and CERT not in paths:
        del paths[KEY]
        warn_once(KEY, "FAIRLANE_TLS_KEY is ignored, because FAIRLANE_TLS_CERT is not set; set both to present a client certificate")
    return Files(paths).context if paths else None


def fixed(context: ssl.SSLContext) -> TLS:
    """Return settings that never change."""
    return lambda: context


class Files:
    """Reloads the CA and the key pair independently. Each keeps its last valid content.

    It has no lock, which a fork could leave held. A thread that loses a race only causes another reload.
    """

    def __init__(self, paths: dict[str, str]) -> None:
        self._password: str | None = None
        self._problems: dict[str, str] = {}  # the last warning for the CA and for the key pair
        texts = {name: _read(name, path) for name, path in paths.items()}
        # A pipe cannot be read twice.
        self._paths = {name: os.path.abspath(path) for name, path in paths.items() if os.path.isfile(path)}
        self._loaded = texts, self._build(texts, self._ask_password)

    def context(self) -> ssl.SSLContext:
        """Return a context for the current content of the files."""
        for names in (CA,), (CERT, KEY):
            try:
                self._reload(names)
                self._problems.pop(names[0], None)
            except InvalidArgument as error:
                if self._problems.get(names[0]) != str(error):
                    self._problems[names[0]] = str(error)
                    logging.getLogger("fairlane").warning("cannot reload a TLS file; its previous content is still in use: %s", error)
        return self._loaded[1]

    def _reload(self, names: tuple[str, ...]) -> None:
        before = self._loaded[0]
        texts = before | {name: _read(name, self._paths[name]) for name in names if name in self._paths}
        if texts == before:
            return
        for name in texts:
            if texts[name] != before[name] and _is_truncated(texts[name]):
                raise InvalidArgument(f"{name}: {self._paths[name]} is incomplete: a PEM block has no END line")
        self._loaded = texts, self._build(texts, self._known_password)

    def _build(self, texts: dict[str, str], password: Callable[[], str]) -> ssl.SSLContext:
        with ExitStack() as copies:
            try:
                context = ssl.create_default_context(cafile=self._file(CA, texts, copies))
            except OSError as error:
                raise InvalidArgument(f"{CA}: {variable(CA)} has no valid certificate ({error}); use the cluster's ca.pem") from None
            try:
                if certificate := self._file(CERT, texts, copies):
                    context.load_cert_chain(certificate, self._file(KEY, texts, copies), password)
            except OSError as error:
                raise InvalidArgument(
                    "FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY must be set together, to a certificate and its private key as "
                    f"fairlane tls add writes them: {error}"
                ) from None
        return context

    def _file(self, name: str, texts: dict[str, str], copies: ExitStack) -> str | None:
        """Return a path from which OpenSSL can read a text. It reads keys only from files, and only in ASCII."""
        if name not in texts:
            return None
        with suppress(OSError):
            if name in self._paths and read_file(self._paths[name]).decode(errors="replace").replace("\r\n", "\n") == texts[name]:
                return self._paths[name]
        copy = os.path.join(copies.enter_context(tempfile.TemporaryDirectory()), "copy.pem")  # only this user can enter the directory
        with open(copy, "wb") as file:
            file.write(texts[name].encode())
        return copy

    def _ask_password(self) -> str:
        if os.isatty(0):
            self._password = getpass.getpass("Enter PEM pass phrase:")  # kept, because a reload must not prompt
        return self._known_password()

    def _known_password(self) -> str:
        if self._password is None:
            raise InvalidArgument("FAIRLANE_TLS_KEY: the key is encrypted; decrypt it with openssl pkey, or load it yourself and pass tls=")
        return self._password


def _read(name: str, path: str) -> str:
    """Read the PEM file that a variable names."""
    if "-----BEGIN " in path:  # the error for a missing file would show a private key
        raise InvalidArgument(f"{name}: expected the path of a PEM file instead of its content")
    try:
        text = _tidy(decode(read_file(path)))
    except OSError as error:
        raise InvalidArgument(f"{name}: {error}") from None
    if "-----BEGIN " not in text:
        raise InvalidArgument(
            f"{name}: {path} is not a PEM file (text with a -----BEGIN line). "
            "Convert a binary (DER) file with openssl x509 or openssl pkey and -inform der"
        )
    return text


def _is_truncated(pem: str) -> bool:
    """Detect a half-written bundle, whose first certificates could load without an error."""
    return pem.count("-----BEGIN ") > len(re.findall(r"-----END [^\n-]+-----", pem)) or bool(re.search(r"\n-{1,5}[BEGIN]*\Z", pem))


def _tidy(pem: str) -> str:
    """Remove indentation, and separate blocks that cat has joined on one line."""
    return re.sub(r"(?m)^[ \t]+|[ \t]+$", "", pem.replace("----------BEGIN ", "-----\n-----BEGIN "))
