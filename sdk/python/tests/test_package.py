"""The package as its users get it: installed in an empty environment, with the programs of its README."""

from __future__ import annotations

import ast
import graphlib
import importlib.metadata
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
import venv
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from cluster import shared

from fairlane import Client, Task

ROOT = Path(__file__).resolve().parent.parent


def python_blocks(file: Path) -> list[str]:
    return re.findall(r"```python\n(.*?)```", file.read_text("utf-8"), re.S)


def files_in(folder: Path) -> set[Path]:
    return {path.relative_to(folder) for path in folder.rglob("*") if path.is_file() and "__pycache__" not in path.parts}


class PackageTest(unittest.TestCase):
    """In an empty environment, in a folder with a blank, without a registry."""

    folder: Path
    clean: dict[str, str]

    @classmethod
    def setUpClass(cls) -> None:
        above = tempfile.TemporaryDirectory()
        cls.addClassCleanup(above.cleanup)
        cls.folder = Path(above.name, "a folder")
        venv.create(cls.folder / "venv", with_pip=True)
        cls.clean = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PIP_", "GIT_"))}
        cls.clean["FAIRLANE_ENDPOINTS"] = ",".join(shared().endpoints)

    def run_in(self, *command: str | Path) -> str:
        """Run a command in the folder and give what it prints."""
        process = subprocess.Popen(
            command, cwd=self.folder, env=self.clean, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True
        )
        try:
            out, errors = process.communicate(timeout=60)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)  # with all that it started
            raise
        self.assertEqual(process.returncode, 0, f"{command}: {out}{errors}")
        return out

    def pip(self, *arguments: str | Path) -> None:
        self.run_in("venv/bin/python", "-m", "pip", "--quiet", "--disable-pip-version-check", *arguments)

    def test_installs_from_a_wheel_an_sdist_a_folder_and_git(self) -> None:
        shutil.copytree(ROOT, self.folder / "origin/sdk/python", ignore=shutil.ignore_patterns(".*", "__pycache__"))
        git = ("git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-C", "origin")
        self.run_in("git", "init", "--quiet", "origin")
        for message in ("first", "second"):
            self.run_in(*git, "add", ".")
            self.run_in(*git, "commit", "--quiet", "--allow-empty", f"--message={message}")
        self.run_in("git", "clone", "--quiet", "--depth=1", f"file://{self.folder}/origin", "shallow")
        self.pip("wheel", "--no-index", "--wheel-dir=dist", "shallow/sdk/python")
        (wheel,) = (self.folder / "dist").iterdir()
        (site,) = self.folder.glob("venv/lib/*/site-packages")
        build = "import sys; sys.path[:0] = ['shallow/sdk/python/tools']; import backend; print(backend.build_sdist('dist'))"
        sdist = "dist/" + self.run_in("venv/bin/python", "-c", build).strip()
        # No git address of the shallow clone: pip's way to clone asks it for ever for what it does not have.
        for source in (str(wheel), sdist, "shallow/sdk/python", f"git+{(self.folder / 'origin').as_uri()}#subdirectory=sdk/python"):
            with self.subTest(source):
                self.pip("install", "--no-index", "--force-reinstall", source)
                installed = site / "fairlane"
                self.assertEqual(files_in(installed), files_in(ROOT / "fairlane"))
                (info,) = site.glob("fairlane-*.dist-info")
                self.assertEqual((info / "licenses/LICENSE").read_bytes(), (ROOT.parent.parent / "LICENSE").read_bytes())
                metadata = importlib.metadata.PathDistribution(info)
                self.assertEqual(metadata.metadata.get_all("Provides-Extra"), ["django", "opentelemetry", "pydantic", "server"])
                self.assertEqual(["; extra == " in one for one in metadata.requires], [True] * 4)
                shutil.rmtree(installed)

    def test_the_programs_of_the_readme(self) -> None:
        blocks = python_blocks(ROOT / "README.md")
        files = {block.split()[1]: block for block in blocks if block.startswith("# ")}
        self.assertEqual(list(files), ["tasks.py", "worker.py", "app.py"])
        # The others go on where app.py ended.
        others = "\n".join(block for block in blocks if not block.startswith("# "))
        files["rest.py"] = f"""
from tasks import *
from fairlane import Client
fl = Client()
{others}
if __name__ == "__main__":
    test_greet()
    test_words()
    test_without_a_cluster()
"""
        self.pip("install", "--no-index", "--force-reinstall", ROOT)
        for name, text in files.items():
            Path(self.folder, name).write_text(text, "utf-8")
        with self.program("worker.py") as log:
            self.assertEqual(self.run_in(self.folder / "venv/bin/python", "app.py"), "Hello Ana\n")
            self.run_in(self.folder / "venv/bin/python", "rest.py")
        self.assertRegex(log[0], r"job \d+ greet succeeded")

    def test_the_program_of_the_projects_readme(self) -> None:
        (block,) = python_blocks(ROOT.parent.parent / "README.md")
        Path(self.folder, "hello.py").write_text(block, "utf-8")
        self.pip("install", "--no-index", "--force-reinstall", ROOT)
        with self.program("hello.py"), Client(*shared().endpoints) as client:
            self.assertEqual(client.enqueue(Task("hello"), {"name": "world"}).wait(), "Hello world")

    @contextmanager
    def program(self, name: str) -> Generator[list[str], None, None]:
        """Run a program in the folder until SIGTERM; its log is in the list then."""
        log: list[str] = []
        process = subprocess.Popen(
            [self.folder / "venv/bin/python", name], cwd=self.folder, env=self.clean, stderr=subprocess.PIPE, text=True
        )
        try:
            yield log
        finally:
            process.terminate()
            log.append(process.communicate(timeout=30)[1])
        self.assertEqual(process.returncode, 0, log)

    def test_imports_have_no_cycle(self) -> None:
        """Imports that run are at the top of a module, form no cycle, and never reach the test helpers."""
        graph: dict[str, set[str]] = {}
        for path in [*(ROOT / "fairlane").glob("*.py"), *(ROOT / "fairlane").glob("_*/_[!_]*.py")]:
            tree = ast.parse(path.read_text())
            self.assertNotIn(path.stem, graph, "modules are identified by their file names")
            graph[path.stem] = set()
            for statement in tree.body:
                if isinstance(statement, ast.If) and ast.unparse(statement.test) == "TYPE_CHECKING":
                    continue
                for node in ast.walk(statement):
                    if isinstance(node, ast.ImportFrom) and node.level:
                        if node is not statement and (node.module or "").split(".")[0] in ("django", "opentelemetry", "sentry", "_flask"):
                            continue  # an integration needs an optional package, so it is imported on demand
                        self.assertIs(node, statement, f"{path.name}:{node.lineno} hides an import")
                        is_package = not node.module or (ROOT / "fairlane" / node.module).is_dir()
                        graph[path.stem] |= {name.name for name in node.names} if is_package else {node.module.split(".")[-1]}
        graphlib.TopologicalSorter(graph).prepare()
        self.assertEqual([name for name, imported in graph.items() if imported & {"testing", "_fake"}], ["testing"])

    def test_import_connects_and_starts_nothing(self) -> None:
        program = "import threading, fairlane, os; print(threading.active_count(), len(os.listdir('/dev/fd')))"
        out = subprocess.run([sys.executable, "-c", program], env={**os.environ, "PYTHONPATH": str(ROOT)}, capture_output=True, text=True)
        self.assertEqual(out.stdout, "1 4\n", out.stderr)  # the three standard streams, and the folder that is read


if __name__ == "__main__":
    unittest.main()
