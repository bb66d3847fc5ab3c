"""Skips tests whose optional packages are missing, except in CI, where they must run."""

import importlib.util
import os
import unittest


def needs(*modules):
    missing = [name for name in modules if not importlib.util.find_spec(name)]
    return unittest.skipIf(missing and not os.environ.get("CI"), f"not installed: {', '.join(missing)}")
