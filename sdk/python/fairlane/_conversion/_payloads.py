"""Arguments and results between their encoded form and the cluster: first the codec, then the store.

docs/features/large-values.md specifies the reference that replaces a stored value.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Mapping
from typing import Any

from .. import _codec
from .._codec import Codec
from .._errors import FairlaneError, InvalidArgument
from .._store import KEY, Store

MAX_PAYLOAD = 1 << 20  # bytes that the cluster accepts as arguments or as a result
MAX_CHECKPOINT = 256 << 10  # bytes that the cluster accepts as the value of a step, a cursor or a signal
CHECKPOINT_THRESHOLD = 16 << 10  # larger values go into the store, because all checkpoints of a job share 2 MiB
REFERENCE_BYTES = 110  # the approximate size of a reference
MARK = b"\0fls"
_REFERENCE = MARK + b"{"
_MAX_REFERENCE = 1024


class Payloads:
    """A client's codec and store. With a store, the methods block on its I/O. They raise FairlaneError."""

    def __init__(self, codec: Codec | None = None, store: Store | None = None) -> None:
        if codec is not None and not (callable(getattr(codec, "encode", None)) and callable(getattr(codec, "decode", None))):
            raise InvalidArgument(f"codec is {codec!r}; expected an object whose encode(data) and decode(data) take and return bytes")
        if store is not None and not isinstance(store, Store):
            raise InvalidArgument(f'store is a {type(store).__name__}; expected a fairlane.Store, such as DirectoryStore("/mnt/jobs")')
        if store is not None and not (isinstance(store.threshold, int) and 0 <= store.threshold <= MAX_PAYLOAD):
            raise InvalidArgument(f"the store's threshold is {store.threshold!r}; expected 0 to {MAX_PAYLOAD} bytes, the cluster's limit")
        self.codec = codec
        self.store = store
        self.active = codec is not None or store is not None

    def encode_job(self, job: dict[str, Any], *, may_store: bool = True) -> dict[str, Any]:
        """Transform the arguments of an outgoing job. A schedule outlives stored objects, so it passes ``may_store=False``."""
        job = _codec.encode_job(self.codec, job)
        store = self.store if may_store else None
        if store is None and not _is_reference(job):
            return job
        form, data = ("json", job["json"].encode()) if "json" in job else ("bytes", base64.b64decode(job.get("data", "")))
        reference = _put(store, data, form, "args")
        return _with_payload(job, reference, "bytes") if reference else job

    def decode_job(self, job: dict[str, Any]) -> dict[str, Any]:
        """Restore the arguments of a job. Without a codec or a reference, this returns ``job`` itself."""
        if _is_reference(job):
            job = _with_payload(job, *self._get(base64.b64decode(job["data"]), "args"))
        return _codec.decode_job(self.codec, job) if self.codec else job

    def encode_result(self, result: bytes) -> bytes:
        """Transform a handler's result."""
        result = _codec.encode_result(self.codec, result)
        return _put(self.store, result, "bytes", "result") or result

    def encode_checkpoint(self, value: bytes, what: str, threshold: int = CHECKPOINT_THRESHOLD) -> bytes:
        """Transform the value of a step, a cursor or a signal. ``what`` names it in errors."""
        value = _codec.encode_result(self.codec, value, what)
        value = _put(self.store, value, "bytes", what, threshold) or value
        if len(value) > MAX_CHECKPOINT:
            raise FairlaneError(
                "TOO_LARGE",
                f"the value of the {what} is {len(value)} bytes, and the limit is {MAX_CHECKPOINT} (256 KiB). Save less data, or give "
                'the client a store for large values: Client(store=DirectoryStore("/mnt/jobs"))',
                code="FL1502",
                metadata={"value": str(len(value)), "most": str(MAX_CHECKPOINT)},
            )
        return value

    def decode_result(self, result: bytes, what: str = "result") -> bytes:
        """Restore a job's result, or the value of a checkpoint."""
        if result.startswith(_REFERENCE):
            result, _ = self._get(result, what)
        return _codec.decode_result(self.codec, result, what)

    def renew(self, value: bytes) -> None:
        """Write the object again if ``value`` is a reference, so that its age starts over."""
        if value.startswith(_REFERENCE):
            _put(self.store, *self._get(value, "renewal"), "renewal", threshold=-1)

    def _get(self, reference: bytes, what: str) -> tuple[bytes, str]:
        """Load a value. The reference can come from an untrusted producer, so only a valid key reaches the store."""
        if self.store is None:
            raise FairlaneError("STORE", f"{what}: the value is in a store, but this client has none; pass the same Client(store=...)")
        try:
            fields = json.loads(reference[len(MARK) : _MAX_REFERENCE])
            key, size, form = fields["sha256"], fields["size"], fields["type"]
            valid = KEY.fullmatch(key) and type(size) is int and size >= 0 and form in ("json", "bytes")
        except (ValueError, LookupError, TypeError, RecursionError):
            raise _malformed(what) from None
        if not valid:
            raise _malformed(what)
        if size > self.store.max_size:
            raise FairlaneError("STORE", f"{what}: the value has {size} bytes; raise the store's max_size, which is {self.store.max_size}")
        try:
            data = self.store.get(key, size)
        except Exception as error:
            raise FairlaneError("STORE", f"{what}: cannot read {key} from the store: {error or type(error).__name__}") from error
        if len(data) != size or hashlib.sha256(data).hexdigest() != key:
            raise FairlaneError("STORE", f"{what}: the object {key} in the store is corrupt; enqueue the job again to rewrite it")
        return data, form


def _put(store: Store | None, data: bytes, form: str, what: str, threshold: int = MAX_PAYLOAD) -> bytes | None:
    """Store a value if it needs to be, and return its reference."""
    # Bytes that only look like a reference, such as a user's upload, must not be followed by the reader.
    lookalike = data.startswith(_REFERENCE)
    if store is None:
        if lookalike:
            raise InvalidArgument(f"{what} starts with {_REFERENCE!r}, which marks a stored value; wrap the bytes in a dataclass")
        return None
    if len(data) <= min(store.threshold, threshold) and not lookalike:
        return None
    if len(data) > store.max_size:
        raise InvalidArgument(f"{what} has {len(data)} bytes; send less, or raise the store's max_size, which is {store.max_size}")
    key = hashlib.sha256(data).hexdigest()
    try:
        store.put(key, data)
    except Exception as error:
        raise FairlaneError("STORE", f"{what}: cannot write {len(data)} bytes to the store: {error or type(error).__name__}") from error
    return MARK + json.dumps({"sha256": key, "size": len(data), "type": form}, separators=(",", ":")).encode()


def _is_reference(job: Mapping[str, Any]) -> bool:
    return "data" in job and base64.b64decode(job["data"][:8]).startswith(_REFERENCE)


def _with_payload(job: Mapping[str, Any], data: bytes, form: str) -> dict[str, Any]:
    rest = {name: value for name, value in job.items() if name not in ("json", "data")}
    if form == "bytes":
        return {**rest, "data": base64.b64encode(data).decode("ascii")}
    try:
        return {**rest, "json": data.decode()}
    except UnicodeDecodeError:
        raise _malformed("args") from None


def _malformed(what: str) -> FairlaneError:
    return FairlaneError("STORE", f"{what}: the reference to a stored value is malformed; see docs/features/large-values.md")
