"""The TLS settings in FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY."""

from __future__ import annotations

import os
import re
import ssl
import tempfile
from contextlib import ExitStack

from ._errors import InvalidArgument
from ._settings import decode, read_file, variable


def tls_from_environment() -> ssl.SSLContext | None:
    """Return the context that the environment variables describe, or None if they are not set."""
    authority, certificate = variable("FAIRLANE_TLS_CA"), variable("FAIRLANE_TLS_CERT")
    if not certificate and variable("FAIRLANE_TLS_KEY"):
        raise InvalidArgument("FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY must be set together")
    if not authority and not certificate:
        return None
    with ExitStack() as copies:
        try:
            context = ssl.create_default_context(cafile=_pem_file("FAIRLANE_TLS_CA", copies))
        except OSError as error:
            raise InvalidArgument(f"FAIRLANE_TLS_CA: {authority} has no valid certificate ({error}); use the cluster's ca.pem") from None
        if certificate:
            password = None if os.isatty(0) else _no_password  # None: OpenSSL prompts for it
            try:
                context.load_cert_chain(_pem_file("FAIRLANE_TLS_CERT", copies) or "", _pem_file("FAIRLANE_TLS_KEY", copies), password)
            except OSError as error:
                raise InvalidArgument(
                    "FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY must be set together, to a certificate and its private key as "
                    f"fairlane tls add writes them: {error}"
                ) from None
    return context


def _pem_file(name: str, copies: ExitStack) -> str | None:
    """Return a path from which OpenSSL can read the file that a variable names. It reads keys only from files, and only in ASCII."""
    path = variable(name)
    if not path:
        return None
    if "-----BEGIN " in path:  # the error for a missing file would show a private key
        raise InvalidArgument(f"{name}: expected the path of a PEM file instead of its content")
    try:
        raw = read_file(path)
        text = _tidy(decode(raw)).encode()
    except OSError as error:
        raise InvalidArgument(f"{name}: {error}") from None
    if b"-----BEGIN " not in text:
        raise InvalidArgument(
            f"{name}: {path} is not a PEM file (text with a -----BEGIN line). "
            "Convert a binary (DER) file with openssl x509 or openssl pkey and -inform der"
        )
    # A pipe cannot be read twice.
    if text == raw.decode(errors="replace").replace("\r\n", "\n").encode() and os.path.isfile(path):
        return path
    copy = os.path.join(copies.enter_context(tempfile.TemporaryDirectory()), "copy.pem")  # only this user can enter the directory
    with open(copy, "wb") as file:
        file.write(text)
    return copy


def _tidy(pem: str) -> str:
    """Remove indentation, and separate blocks that cat has joined on one line."""
    return re.sub(r"(?m)^[ \t]+|[ \t]+$", "", pem.replace("----------BEGIN ", "-----\n-----BEGIN "))


def _no_password() -> bytes:
    raise InvalidArgument("FAIRLANE_TLS_KEY: the key is encrypted; decrypt it with openssl pkey, or load it yourself and pass tls=")
