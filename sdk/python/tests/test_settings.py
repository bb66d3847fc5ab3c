"""Environment variables and key files as people write them, with a real node that uses TLS."""

import asyncio
import codecs
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from cluster import binary, free_ports
from proxies import Proxy, listens, until

from fairlane import AsyncClient, Client, FairlaneError, InvalidArgument, Task

KEY = "flk_" + "a" * 43
ENCODINGS = {
    "plain": str.encode,
    "BOM and CRLF": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "UTF-16": lambda text: text.encode("utf-16"),
    "UTF-16 big-endian": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-16 without a BOM": lambda text: text.encode("utf-16-le"),
    "a comment in Latin-1": lambda text: f"# für uns\n{text}".encode("latin-1"),
}


def environment(**variables):
    others = {name: value for name, value in os.environ.items() if not re.match("FAIRLANE_|.*_PROXY$", name.upper())}
    return mock.patch.dict(os.environ, {**others, **variables}, clear=True)


class VariableTest(unittest.TestCase):
    def test_endpoints(self):
        for value, want in {
            '"a:1,b:2"\r': "http://a:1 http://b:2",
            " 'a:1; b:2' ": "http://a:1 http://b:2",
            '["a:1", "b:2",]': "http://a:1 http://b:2",
            "[::1]": "http://[::1]:7171",
            '"unix:///run/admin.sock"': "unix:/run/admin.sock",
            "https://bücher.test/a-ü": "https://xn--bcher-kva.test:443/a-%C3%BC",
            '""': "http://127.0.0.1:7171",
            " \r": "http://127.0.0.1:7171",
        }.items():
            for name in ("FAIRLANE_ENDPOINTS", "FAIRLANE_ENDPOINT"):
                with self.subTest(name=name, value=value), environment(**{name: value}):
                    self.assertEqual(" ".join(map(str, Client()._config.addresses)), want)

    def test_an_invalid_host(self):
        for value in ("a..b", "${HOST}:7171", "FAIRLANE_ENDPOINTS=a:1"):
            with self.subTest(value), self.assertRaisesRegex(InvalidArgument, "valid host name"):
                Client(value)

    def test_a_key_file(self):
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "key")
            for name, encode in ENCODINGS.items():
                file.write_bytes(encode(f'FAIRLANE_API_KEY="{KEY}"\n'))
                with self.subTest(name), environment(FAIRLANE_API_KEY_FILE=f'"{file}"\r'):
                    self.assertEqual(Client()._config.key.current(), KEY)

    def test_a_key_in_place_of_its_path_is_not_shown(self):
        with environment(FAIRLANE_API_KEY_FILE=KEY), self.assertRaises(InvalidArgument) as caught:
            Client()
        self.assertNotIn(KEY, str(caught.exception))


class TLSTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        subprocess.run(
            [binary(), "tls", "init", "--dir=.", "--node=node.invalid,127.0.0.1"], cwd=cls.folder, check=True, capture_output=True
        )
        api, raft = free_ports(2)
        cls.endpoint = f"127.0.0.1:{api}"
        cls.data = cls.folder / ("long" * 30)
        flags = ["--bootstrap", "--gossip=off", "--tls-ca=ca.pem", "--tls-cert=node.invalid.pem", "--tls-key=node.invalid.key"]
        command = [binary(), "server", f"--data={cls.data}", f"--listen={cls.endpoint}", f"--raft=127.0.0.1:{raft}", *flags]
        node = subprocess.Popen(command, cwd=cls.folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        cls.addClassCleanup(node.wait)
        cls.addClassCleanup(node.kill)
        until(lambda: listens(api) and (cls.data / "admin.sock").exists(), "the node listens")
        names = {"FAIRLANE_TLS_CA": "ca.pem", "FAIRLANE_TLS_CERT": "operator.pem", "FAIRLANE_TLS_KEY": "operator.key"}
        cls.files = {variable: str(cls.folder / name) for variable, name in names.items()}

    def round_trip(self, endpoint, value="x"):
        """Send a value and read it back with both clients; the asynchronous one uses its connection in three loops."""
        kind = Task("text", str, str)
        with Client(endpoint) as client:
            self.assertEqual(client.enqueue(kind, value).get().json, f'"{value}"')
        aio = AsyncClient(endpoint)
        job = asyncio.run(aio.enqueue(kind, value))
        self.assertEqual(asyncio.run(job.get()).json, f'"{value}"')
        asyncio.run(aio.close())

    def test_files_in_any_encoding(self):
        for name, encode in ENCODINGS.items():
            variables = {}
            for variable, path in self.files.items():
                Path(f"{path}.saved").write_bytes(encode(Path(path).read_text()))
                variables[variable] = f" '{path}.saved'\r"
            with self.subTest(name), environment(**variables):
                self.round_trip(self.endpoint)

    def test_a_large_value_through_a_tunnel(self):
        proxy = Proxy(self, self.endpoint)
        with environment(https_proxy=proxy.endpoint, **self.files):
            self.round_trip("node.invalid:7171", "x" * 900_000)
        self.assertEqual(set(proxy.requests), {("CONNECT", "node.invalid:7171")})

    def test_the_certificate_is_verified(self):
        proxy = Proxy(self, self.endpoint)
        for endpoint, variables in {f"https://{self.endpoint}": {}, "other.invalid": self.files}.items():
            with self.subTest(endpoint), environment(https_proxy=proxy.endpoint, **variables):
                with self.assertRaisesRegex(FairlaneError, "untrusted certificate"):
                    Client(endpoint).queues()
                with self.assertRaisesRegex(FairlaneError, "untrusted certificate"):
                    asyncio.run(AsyncClient(endpoint).queues())

    def test_new_connections_use_the_current_files(self) -> None:
        other, path = self.folder / "other", self.folder / "changing.pem"
        subprocess.run([binary(), "tls", "init", f"--dir={other}", "--node=other"], check=True, capture_output=True)
        right, wrong = (self.folder / "ca.pem").read_text(), (other / "ca.pem").read_text()
        for asynchronous in (False, True):
            path.write_text(right)
            with environment(**{**self.files, "FAIRLANE_TLS_CA": str(path)}):
                client, aio = Client(self.endpoint), AsyncClient(self.endpoint)
            call = (lambda aio=aio: asyncio.run(aio.queues())) if asynchronous else client.queues
            path.write_text(wrong)
            with self.assertRaisesRegex(FairlaneError, "untrusted certificate"):
                call()
            path.write_text(right + wrong[:100])
            with self.assertLogs("fairlane") as logs, self.assertRaisesRegex(FairlaneError, "untrusted certificate"):
                call()
            self.assertEqual(["is incomplete" in line for line in logs.output], [True])
            path.write_text(right)
            call()
            client.close()
            asyncio.run(aio.close())

    def test_a_socket_with_a_long_path(self):
        with environment():
            self.round_trip(f"unix:{self.data}/admin.sock")

    def test_an_error_names_the_variable(self):
        for variable in self.files:
            other = self.folder / ("ca.key" if variable != "FAIRLANE_TLS_KEY" else "ca.pem")
            for path in (self.folder / "missing", self.folder, __file__, other):
                with environment(**{**self.files, variable: str(path)}), self.assertRaisesRegex(InvalidArgument, variable):
                    Client()


if __name__ == "__main__":
    unittest.main()
