"""Receives what the Sentry SDK sends, on loopback."""

import gzip
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Envelopes(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Content-Encoding"] == "br":  # the SDK prefers it if the package is installed
            import brotli

            body = brotli.decompress(body)
        else:
            body = gzip.decompress(body)
        items = body.splitlines()[1:]
        self.server.events.extend(
            [json.loads(item) for head, item in zip(items[::2], items[1::2], strict=True) if json.loads(head)["type"] == "event"]
        )
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class SentryServer(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Envelopes)
        self.events = []
        self.dsn = f"http://public@127.0.0.1:{self.server_address[1]}/1"
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()
