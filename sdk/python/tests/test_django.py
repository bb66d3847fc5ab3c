"""The Django integration. Django's settings are global, so the cases are in the project django_project and run in subprocesses."""

import importlib.metadata
import re
import shutil
import unittest
from pathlib import Path

from cluster import shared
from optional import needs
from programs import DOCS, PATIENCE, ProgramTest

from fairlane import Client, Task


@needs("django")
class DjangoTest(ProgramTest):
    def setUp(self):
        super().setUp()
        shutil.copytree(Path(__file__).parent / "django_project", self.directory, dirs_exist_ok=True)
        self.environment.update(FAIRLANE_ENDPOINTS=",".join(shared().endpoints), DATABASE=str(self.directory / "db"))

    def needs_django_6(self):
        if int(importlib.metadata.version("django").partition(".")[0]) < 6:
            self.skipTest("django.tasks is new in Django 6")

    def worker(self, *flags, **environment):
        return self.start("manage.py", "fairlane_worker", "--lanes", f"{self.queue}:1", *flags, **environment)

    def test_own_tasks(self):
        self.assertIn("Ran 8 tests", self.succeed("manage.py", "test", "own_tasks"))

    def test_builtin_tasks(self):
        self.needs_django_6()
        worker = self.worker("--processes")
        self.assertIn("Ran 19 tests", self.succeed("manage.py", "test", "builtin_tasks"))
        self.assertEqual(worker.stop(), 0, worker.output)
        self.assertIn("path=library.builtin.second_try state=SUCCESSFUL", worker.output)

    def test_worker_command_reloads_after_a_broken_model(self):
        self.succeed("manage.py", "migrate", "--run-syncdb")
        worker = self.worker("--reload")
        models = (self.directory / "library/models.py").read_text()
        with Client(*shared().endpoints) as client:
            self.assertEqual(client.enqueue(Task("add"), ["a"], queue=self.queue).wait(PATIENCE), 1)
            self.write("library/models.py", "class (")
            worker.expect("exited with status 1")
            self.write("library/models.py", models)
            self.assertEqual(client.enqueue(Task("add"), ["b"], queue=self.queue).wait(PATIENCE), 2)
        self.assertEqual(worker.stop(), 0)

    def test_worker_command_refuses_the_fake(self):
        worker = self.worker(EXTRA='{"EAGER": true}')
        self.assertEqual(worker.wait(), 2)
        self.assertIn("remove FAKE and EAGER", worker.output)

    def test_guide(self):
        self.needs_django_6()
        files = {}
        for name, text in re.findall(r"```python\n# ([\w/]+\.py)\n(.*?)```", (DOCS / "django.md").read_text(), re.S):
            files[name] = files.get(name, "") + text
        self.write("shop/__init__.py", "")
        files["settings.py"] = "from base import DATABASES, SECRET_KEY\nINSTALLED_APPS = ['shop']\n" + files["settings.py"]
        (self.directory / "settings.py").rename(self.directory / "base.py")
        for name, text in files.items():
            self.write(name, text)
        self.assertIn("Ran 1 test", self.succeed("manage.py", "test", "shop"))


if __name__ == "__main__":
    unittest.main()
