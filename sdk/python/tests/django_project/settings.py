import json
import os

import django

SECRET_KEY = "test"
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["fairlane.django", "library"]
DATABASE = os.environ["DATABASE"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": DATABASE, "TEST": {"NAME": DATABASE}}}
TASKS = {
    "default": {"BACKEND": "fairlane.django.backend.FairlaneBackend", "QUEUES": [], "OPTIONS": {"max_attempts": 2, "backoff": 0.01}},
    "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend", "QUEUES": []},
}
FAIRLANE = {"IMPORTS": ["library.builtin"] if django.VERSION >= (6, 0) else [], **json.loads(os.environ.get("EXTRA", "{}"))}
