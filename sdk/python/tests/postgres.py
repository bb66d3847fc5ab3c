"""A temporary PostgreSQL server that listens only on a Unix socket in its own directory."""

import glob
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from programs import until


def binaries():
    """Return the directory of PostgreSQL's server programs, or None."""
    found = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None)
    return found and Path(found).resolve().parent


class Postgres:
    def __init__(self, database):
        self._binaries = binaries()
        assert self._binaries, "install the PostgreSQL server"
        self._directory = Path(tempfile.mkdtemp(prefix="fairlane-pg-"))
        self._user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
        self._server = None
        self.environment = {"PGHOST": str(self._directory), "PGPORT": "5432", "PGUSER": "shop"}
        try:
            if self._user:
                shutil.chown(self._directory, self._user)
            self._must("initdb", "--no-sync", "--auth=trust", "--username=shop", "--encoding=UTF8", "--locale=C", "data")
            self.start()
            self._must("createdb", database)
        except BaseException:
            self.close()
            raise

    def _spawn(self, program, *arguments):
        with (self._directory / "log").open("ab") as log:
            command = [self._binaries / program, *arguments]
            return subprocess.Popen(command, cwd=self._directory, env=self.environment, user=self._user, stdout=log, stderr=log)

    def _log(self):
        return (self._directory / "log").read_text()

    def _must(self, *command):
        assert self._spawn(*command).wait() == 0, self._log()

    def start(self):
        self._server = self._spawn("postgres", "-D", "data", "-F", "-k", self._directory, "-c", "listen_addresses=")
        until(lambda: self._spawn("pg_isready").wait() == 0, self._log)

    def stop(self):
        """Shut down without waiting for clients, whose connections break."""
        if self._server:
            self._server.send_signal(signal.SIGINT)
            self._server.wait()
            self._server = None

    def close(self):
        self.stop()
        shutil.rmtree(self._directory)
