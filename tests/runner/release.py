"""Provides the files that `tests/run release` tests."""

import os
import subprocess
import tarfile
from dataclasses import dataclass
from pathlib import Path

from . import ROOT, TARGET, RunError, cache, resume, tools


@dataclass
class Release:
    folder: Path
    checksums: str
    binary: Path

    def variables(self) -> dict[str, str]:
        return {"HOLDFAST_TEST_PACKAGES": str(self.folder), "HOLDFAST_BINARY": str(self.binary)}


def build() -> Path:
    """Builds the files unless they are from the current sources, and returns their folder."""
    folder, stamp, sources = TARGET / "packages", TARGET / "packages.sources", resume.sources()
    checksums = folder / "SHA256SUMS"
    if not (stamp.exists() and checksums.exists() and stamp.read_text() == sources + checksums.read_text()):
        tools.provide(["cc", "docker", "base-image"], required={"cc", "docker", "base-image"})
        if subprocess.call([ROOT / "packaging/build", "all", "--out", folder]):
            raise RunError("packaging/build failed")
        stamp.write_text(sources + checksums.read_text())
    return folder


def load(folder: Path) -> Release:
    """Verifies the files, and unpacks the binary from the archive."""
    if not (folder / "SHA256SUMS").is_file():
        raise RunError(f"{folder} has no SHA256SUMS: name a folder that `packaging/build all` wrote")
    if subprocess.call(["sha256sum", "--check", "--quiet", "--strict", "SHA256SUMS"], cwd=folder):
        raise RunError(f"the files in {folder} differ from their checksums: build them again")
    checksums = (folder / "SHA256SUMS").read_text()
    archive = next((it for it in checksums.split() if "-linux-" in it and "-static" not in it), None)
    if not archive:
        raise RunError(f"{folder} has no archive with the binary: build it with `packaging/build all`")
    binary = TARGET / "unpacked" / cache.key(checksums) / "holdfast"
    binary.parent.mkdir(parents=True, exist_ok=True)
    # Another run may be using the binary.
    draft = binary.with_suffix(f".{os.getpid()}")
    with tarfile.open(folder / archive) as files:
        packed = files.extractfile(f"{archive.removesuffix('.tar.gz')}/holdfast")
        assert packed, "the binary is a regular file"
        draft.write_bytes(packed.read())
    draft.chmod(0o755)
    draft.replace(binary)
    return Release(folder, checksums, binary)
