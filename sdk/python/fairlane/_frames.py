"""Tells the SDK's own stack frames from the application's, for warnings and stored tracebacks."""

from __future__ import annotations

from types import FrameType


def is_internal(frame: FrameType) -> bool:
    """Report whether a frame runs code of this package or of a private subpackage. ``fairlane.django`` is neither."""
    package = frame.f_globals.get("__package__")
    return isinstance(package, str) and (package == __package__ or package.startswith(f"{__package__}._"))
