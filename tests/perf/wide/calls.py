"""Requests in boto3's terms, their bodies, and what their responses must be."""

import functools
import os
import pathlib
import tempfile
from dataclasses import dataclass, field
from typing import Any

Fields = dict[str, Any]
# The operation for an upload by a browser's form, which boto3 signs and does not send.
FORM = "post_object"
LARGEST_BYTES = 256 << 20


@functools.cache
def noise() -> bytes:
    return os.urandom(LARGEST_BYTES)


@functools.cache
def scratch() -> "tempfile.TemporaryDirectory[str]":
    return tempfile.TemporaryDirectory(prefix="holdfast-bodies-")


@dataclass(frozen=True)
class Body:
    """A range of the random bytes that all objects are cut from."""

    start: int
    size: int

    def read(self) -> bytes:
        return noise()[self.start:self.start + self.size]

    def equals(self, data: bytes) -> bool:
        return len(data) == self.size and noise().startswith(data, self.start)

    def file(self) -> pathlib.Path:
        path = pathlib.Path(scratch().name, f"{self.start}+{self.size}")
        if not path.exists():
            path.write_bytes(self.read())
        return path

    def parts(self, size: int) -> list["Body"]:
        return [Body(self.start + at, min(size, self.size - at)) for at in range(0, self.size, size)]


@dataclass
class Call:
    """`expects` has fields of the response. For a field that is a list, it has the length."""

    operation: str
    parameters: Fields
    sends: Body | None = None
    receives: Body | None = None
    expects: Fields = field(default_factory=dict)

    def failure(self, cause: str) -> SystemExit:
        return SystemExit(f"{self.operation} of {self.parameters['Bucket']}/{self.parameters.get('Key', '')}: {cause}")

    def check(self, response: Fields) -> Fields:
        for name, expected in self.expects.items():
            value = response.get(name)
            if (found := len(value) if isinstance(value, list) else value) != expected:
                raise self.failure(f"{name} is {found!r}, and should be {expected!r}")
        return response

    def check_bytes(self, data: bytes) -> None:
        if self.receives and not self.receives.equals(data):
            raise self.failure("returned other bytes than were stored")
