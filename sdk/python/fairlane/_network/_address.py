"""Addresses of nodes, as people type them."""

from __future__ import annotations

import ipaddress
import re
import socket
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import quote

from .._errors import InvalidArgument
from .._once import warn_once

DEFAULT_PORT = 7171


@dataclass(frozen=True)
class Address:
    """Where a node, or a proxy before it, answers."""

    tls: bool
    host: str
    port: int
    path: str = ""
    socket: str = ""  # the path of a socket on this machine

    @property
    def bracketed(self) -> str:
        """The host as a URL has it."""
        return f"[{self.host}]" if ":" in self.host else self.host

    def __str__(self) -> str:
        if self.socket:
            return f"unix:{self.socket}"
        return f"{'https' if self.tls else 'http'}://{self.bracketed}:{self.port}{self.path}"


def parse(text: str, tls: bool) -> Address:
    """Read ``host:port``, a host alone, an http or https URL, or ``unix:PATH``. ``tls`` is for an address without a scheme."""

    def bad(want: str) -> InvalidArgument:
        shown = re.sub(r"flk_[0-9A-Za-z]+", "flk_xxxxx", re.sub(r"[^/@]*@", "...@", text))  # never a secret
        return InvalidArgument(f'endpoint "{shown}": {want}')

    address = text.strip().strip("\"'<>")
    if address.startswith(("/", ".", "unix:")):
        where = address.removeprefix("unix:").removeprefix("//")
        if not where:
            raise bad("expected unix:PATH, where PATH is a Unix socket")
        return Address(False, "localhost", 80, socket=where)
    scheme, mark, rest = address.partition("://")
    if not mark:
        if re.match(r"https?:", address, re.I):
            raise bad("expected two slashes after the colon, as in http://host:port")
        scheme, rest = ("https" if tls else "http"), address
    scheme = scheme.lower()
    if scheme not in ("http", "https"):
        raise bad("expected host:port, or a URL that starts with http:// or https://")
    authority, _, path = rest.partition("/")
    if "@" in authority:
        raise bad("an endpoint cannot contain a username or password; set the API key in FAIRLANE_API_KEY")
    if "?" in rest or "#" in rest:
        raise bad("expected host:port without a query or fragment")
    match = re.fullmatch(r"(?:\[([^\]]+)\]|([^:\[\]]*))(?::([0-9]{1,9}))?", authority)
    if not match:
        host, _, port = authority.rpartition(":")
        if port.isdigit() and _is_ip(host):  # the last group could also be a part of the address
            if port == str(DEFAULT_PORT) or not _is_ip(authority):
                raise bad(f"expected host:port, with an IPv6 address in brackets: write [{host}]:{port}")
            warn_once(
                authority, f"the endpoint {authority} is read as an IPv6 address without a port; write [{authority}] or [{host}]:{port}"
            )
        try:
            host, port = str(ipaddress.IPv6Address(authority)), ""
        except ValueError:
            raise bad("expected host:port; put an IPv6 address in brackets, as in [::1]:7171") from None
    else:
        host, port = match[1] or match[2] or "", match[3] or ""
    if not host and not port:
        raise bad("expected host:port")
    if host.isdigit() and not port:
        raise bad(f"the host is missing; use 127.0.0.1:{host}")
    if re.fullmatch(r"[0-9]*\.[0-9.]*", host) and not _is_ip(host):
        try:
            whole = socket.inet_ntoa(socket.inet_aton(host))  # as the resolver reads 127.1 or 10.0.11
        except OSError:
            raise bad(f"{host} is not an IP address") from None
        warn_once(host, f"the endpoint's host {host} is read as {whole}; write the four numbers of the IP address")
        host = whole
    if port and not 0 < int(port) < 65536:
        raise bad("expected a port from 1 to 65535")
    try:
        host = host if host.isascii() and ":" in host else host.encode("idna").decode()
    except UnicodeError:
        raise bad("expected host:port with a valid host name") from None
    if re.search(r"""[\0- *,;"'<>{}|\\^()=&$!]""", host):
        raise bad("expected host:port with a valid host name")
    default = DEFAULT_PORT if not mark else 443 if scheme == "https" else 80
    path = quote(path.rstrip("/"), safe="/%:@!$&'()*+,;=", errors="surrogateescape")
    return Address(scheme == "https", host or "localhost", int(port or default), f"/{path}" if path else "")


def parse_list(texts: Iterable[str], tls: bool) -> list[Address]:
    """Read addresses between commas, semicolons or blanks, also as ``["a:1", "b:2"]``; repeated ones are left out."""
    texts = [re.sub(r"""^\s*\[\s*(["'].*["'])[\s,]*\]\s*$""", r"\1", text, flags=re.S) for text in texts]
    words = [word for text in texts for word in re.split(r"[\s,;]+", text) if word]
    return list(dict.fromkeys(parse(word, tls) for word in words))


def _is_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Report whether a host is this machine."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
