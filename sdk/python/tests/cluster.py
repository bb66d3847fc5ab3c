"""A real cluster for tests: three processes with disks and sockets of their own, which can be killed."""

from __future__ import annotations

import atexit
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
_direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def binary() -> str:
    """Give the program: FAIRLANE_BINARY, else one built from this repository."""
    given = os.environ.get("FAIRLANE_BINARY")
    if given:
        return given
    built = Path(tempfile.gettempdir()) / f"fairlane-python-tests-{os.getpid()}"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", str(built), "./cmd/fairlane"], cwd=ROOT, check=True)
    owner = os.getpid()  # a forked child must leave the file to its parent
    atexit.register(lambda: os.getpid() == owner and built.unlink())
    os.environ["FAIRLANE_BINARY"] = str(built)
    return str(built)


def _reserved_ports() -> Iterator[int]:
    """Yield ports from the allocator that all tests share. It holds them until its stdin is closed."""
    command = ["go", "run", "./internal/testenv/ports/reserve"]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as allocator:
        atexit.register(allocator.kill)  # a forked child may still have its stdin open
        ports = allocator.stdout.readline().split()
        assert ports, "the port allocator failed"
        yield from map(int, ports)
        yield from _reserved_ports()


_ports = _reserved_ports()
atexit.register(_ports.close)


def free_ports(count: int) -> list[int]:
    """Return unused ports, which stay reserved until this process exits."""
    return [next(_ports) for _ in range(count)]


class Cluster:
    """Three nodes."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="fairlane-python-"))
        self.binary = binary()
        ports = free_ports(9)
        self.api, self.raft, self.gossip = ports[:3], ports[3:6], ports[6:]
        self.endpoints = [f"127.0.0.1:{port}" for port in self.api]
        self.nodes: list[subprocess.Popen[bytes] | None] = [None] * 3
        try:
            for index in range(3):
                self.start(index)
            self.leader()
        except BaseException:
            self.close()
            raise

    def start(self, index: int) -> None:
        """Start a node, or start it again."""
        arguments = {
            "data": self.directory / f"n{index}",
            "listen": self.endpoints[index],
            "raft": f"127.0.0.1:{self.raft[index]}",
            "gossip": f"127.0.0.1:{self.gossip[index]}",
            "bootstrap-expect": 3,
            "join": ",".join(self.endpoints),
        }
        command = [self.binary, "server", *(f"--{name}={value}" for name, value in arguments.items())]
        with open(self.directory / f"n{index}.log", "ab") as log:
            self.nodes[index] = subprocess.Popen(command, stdout=log, stderr=log)

    def call(self, index: int, method: str, **message: Any) -> dict[str, Any]:
        """Call a node without the package under test."""
        request = urllib.request.Request(
            f"http://{self.endpoints[index]}/fairlane.v1.{method}", json.dumps(message).encode(), {"Content-Type": "application/json"}
        )
        with _direct.open(request, timeout=10) as answer:
            return json.load(answer)

    def leader(self) -> int:
        """Wait for a leader and give its place."""
        end = time.monotonic() + 30
        while time.monotonic() < end:
            for index, node in enumerate(self.nodes):
                if node and node.poll() is not None:
                    raise AssertionError(f"node {index} has ended: {(self.directory / f'n{index}.log').read_text()[-2000:]}")
                try:
                    if node and self.call(index, "ClusterService/Status").get("role") == "leader":
                        self.call(index, "QueueService/ListQueues")
                        return index
                except (OSError, urllib.error.URLError):
                    pass
            time.sleep(0.05)
        raise AssertionError(f"no leader after 30 s; see {self.directory}")

    def signal(self, index: int, number: int) -> None:
        """Send a signal to a node."""
        node = self.nodes[index]
        assert node
        node.send_signal(number)
        if number == signal.SIGKILL:
            node.wait()
            self.nodes[index] = None

    def kill_leader(self) -> int:
        """Kill the leader without a warning, and give its place."""
        index = self.leader()
        self.signal(index, signal.SIGKILL)
        return index

    def set(self, **limits: int) -> None:
        """Change the limits of all jobs."""
        self.call(self.leader(), "ClusterService/SetSettings", settings={"limits": limits})

    def close(self) -> None:
        """End the nodes and remove their data."""
        for node in self.nodes:
            if node:
                node.kill()
                node.wait()
        shutil.rmtree(self.directory, ignore_errors=True)


_shared: Cluster | None = None


def shared() -> Cluster:
    """Give the cluster that tests share which leave it as it was. It ends with the process."""
    global _shared
    if not _shared:
        cluster = _shared = Cluster()
        owner = os.getpid()  # a forked child must not delete the data of the running nodes
        atexit.register(lambda: os.getpid() == owner and cluster.close())
    return _shared
