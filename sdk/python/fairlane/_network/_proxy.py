"""The route to a node, by HTTP_PROXY, HTTPS_PROXY and NO_PROXY."""

from __future__ import annotations

import base64
import ipaddress
import re
import urllib.request
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

from .._errors import InvalidArgument
from ._address import Address, is_loopback, parse
from ._settings import plain


@dataclass(frozen=True)
class Route:
    """Where to connect to: the node itself, or a proxy."""

    host: str
    port: int
    tunnel: bool = False  # by CONNECT, for TLS
    absolute: bool = False  # the request line has the whole address
    authorization: str = field(default="", repr=False)  # a header line for the proxy


def route(address: Address) -> Route:
    """Find the route to an address. Loopback never goes through a proxy. As in curl, a lowercase variable wins."""
    direct = Route(address.host, address.port)
    if is_loopback(address.host):
        return direct
    scheme = "https" if address.tls else "http"
    proxies = urllib.request.getproxies()
    proxy = plain(proxies.get(scheme, ""))
    if not proxy or _is_exempt(address, plain(proxies.get("no", ""))):
        return direct
    if urllib.request.proxy_bypass(f"{address.host}:{address.port}"):  # the system's own exceptions, on macOS and Windows
        return direct
    return _through(proxy, f"{scheme}_proxy or {scheme.upper()}_PROXY", address)


def _through(proxy: str, name: str, address: Address) -> Route:
    # No error repeats the value, which can contain a password.
    remedy = f"correct it, or add {address.host} to NO_PROXY"
    match = re.fullmatch(r"(?:(\w+)://)?(?:(.*)@)?([^@]*)", proxy, re.S)
    assert match
    scheme, credentials, host = match.groups()
    if scheme and scheme.lower() != "http":
        raise InvalidArgument(f"{name} starts with {scheme}://, but only http:// proxy URLs are supported; {remedy}")
    try:
        by = parse(f"http://{host}", False)
    except InvalidArgument:
        raise InvalidArgument(f"{name} is not a URL such as http://proxy:3128 or http://user:password@proxy:3128; {remedy}") from None
    authorization = ""
    if credentials:
        user, _, password = credentials.encode(errors="surrogateescape").partition(b":")
        token = base64.b64encode(unquote_to_bytes(user) + b":" + unquote_to_bytes(password)).decode()
        authorization = f"Proxy-Authorization: Basic {token}\r\n"
    return Route(by.host, by.port, tunnel=address.tls, absolute=not address.tls, authorization=authorization)


def _is_exempt(address: Address, no_proxy: str) -> bool:
    return any(_matches(address, entry) for entry in re.split(r"[\s,]+", no_proxy.lower()) if entry)


def _matches(address: Address, entry: str) -> bool:
    """Match "*", a domain with its subdomains, an IP address or a CIDR range. A host can have a port."""
    if entry == "*":
        return True
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,5})", entry):
        if int(with_port[2]) != address.port:
            return False
        entry = with_port[1]
    host = address.host.lower().rstrip(".")
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    except ValueError:
        domain = entry.removeprefix("*").strip(".")
        return host == domain or host.endswith(f".{domain}")
