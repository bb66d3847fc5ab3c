"""Proxies on loopback in front of a real node: nginx, and one whose responses a test controls."""

import contextlib
import http.client
import http.server
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

from cluster import free_ports

NGINX = shutil.which("nginx", path=os.environ.get("PATH", "") + ":/usr/sbin")
needs_nginx = unittest.skipIf(not NGINX and not os.environ.get("CI"), "not installed: nginx")


def until(condition, what):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.01)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Nginx:
    """nginx with its default settings, except for ``directives``."""

    def __init__(self, test, node, directives=""):
        self.folder = Path(tempfile.mkdtemp())
        test.addCleanup(shutil.rmtree, self.folder)
        (port,) = free_ports(1)
        self.endpoint = f"127.0.0.1:{port}"
        paths = "".join(f"{kind}_temp_path {self.folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.folder / "nginx.conf").write_text(
            f"daemon off; master_process off; pid {self.folder}/pid; events {{}} http {{ access_log {self.folder}/access.log; {paths} "
            f"server {{ listen {self.endpoint}; {directives} location / {{ proxy_pass http://{node}; }} }} }}"
        )
        process = subprocess.Popen([NGINX, "-e", self.folder / "error.log", "-c", self.folder / "nginx.conf"])
        test.addCleanup(process.wait)
        test.addCleanup(process.kill)
        until(lambda: listens(port), "nginx listens")

    def responses(self, status):
        return (self.folder / "access.log").read_text().count(f'" {status} ')

    def timeouts(self, method):
        return sum("timed out" in line and method in line for line in (self.folder / "error.log").read_text().splitlines())


def response(body, status=200, content_type="application/json"):
    return f"HTTP/1.1 {status} X\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


class Proxy(http.server.ThreadingHTTPServer):
    """Forwards unary calls and tunnels to one node, whatever host they name.

    ``rewrite(method, status, body)`` can return the bytes to send instead of the node's response; the connection is then closed.
    """

    request_queue_size = 128

    def __init__(self, test, node, rewrite=lambda method, status, body: None, authorization=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.node, self.rewrite, self.authorization = node, rewrite, authorization
        self.endpoint = f"127.0.0.1:{self.server_port}"
        self.requests = []  # method and body
        self.connections = set()
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        test.addCleanup(self.server_close)
        test.addCleanup(self.shutdown)

    def count(self, method):
        return sum(name == method for name, _ in self.requests)

    def handle_error(self, request, client_address):
        pass  # clients abort calls


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def authorized(self):
        if self.headers["Proxy-Authorization"] != self.server.authorization:
            self.send_error(407)
        return self.headers["Proxy-Authorization"] == self.server.authorization

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.authorized():
            return
        method = self.path.rpartition("/")[2]
        self.server.requests.append((method, body))
        self.server.connections.add(self.client_address)
        with contextlib.closing(http.client.HTTPConnection(self.server.node)) as node:
            node.request("POST", self.path[self.path.index("/fairlane.v1.") :], body, {"Content-Type": "application/json"})
            answer = node.getresponse()
            status, body = answer.status, answer.read()
        rewritten = self.server.rewrite(method, status, body)
        self.close_connection = rewritten is not None
        self.wfile.write(response(body, status) if rewritten is None else rewritten)

    def do_CONNECT(self):
        if not self.authorized():
            return
        self.server.requests.append(("CONNECT", self.path))
        self.close_connection = True
        with socket.create_connection(("127.0.0.1", int(self.server.node.rpartition(":")[2]))) as node:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            threading.Thread(target=_pipe, args=(node, self.connection), daemon=True).start()
            _pipe(self.connection, node)


def _pipe(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
