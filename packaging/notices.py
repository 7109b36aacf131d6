#!/usr/bin/env python3
"""Writes the licence texts of the crates in the binary, and of Rust's standard library, to a folder. It compiles nothing."""

import argparse
import json
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
NOTICE_NAME = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# A shorter file only refers to a licence. The shortest text, ISC's, has about 700 characters.
MIN_LICENCE_LEN = 600
HEADER = """Holdfast's binary contains the following crates. Their sources are on https://crates.io.
The numbers refer to the texts after the list. libsqlite3-sys contains SQLite, which is in the public domain.
"""


@dataclass
class Crate:
    name: str
    licence: str
    repository: str
    texts: dict[str, str]

    def has_licence_text(self) -> bool:
        return any(len(text) >= MIN_LICENCE_LEN for text in self.texts.values())


def output(command: str) -> str:
    done = subprocess.run(command.split(), cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=False)
    if done.returncode:
        sys.exit(f"packaging/notices.py: `{command}` failed")
    return done.stdout.strip()


def notice_files(folder: Path) -> dict[str, str]:
    """Includes subfolders, where crates keep the licences of the code that they bundle."""
    names = sorted(it.relative_to(folder) for it in folder.rglob("*") if it.is_file() and it.suffix != ".rs")
    return {str(it): (folder / it).read_text("utf-8", "replace") for it in names if any(map(NOTICE_NAME.match, it.parts))}


def linked_crates() -> list[Crate]:
    # `cargo metadata` alone would add the crates that only the tests' features need.
    tree = output("cargo tree --locked -p holdfast --no-default-features -e normal,no-proc-macro --prefix none --color never")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = output("rustc --print host-tuple")
    packages = json.loads(output(f"cargo metadata --locked --format-version 1 --filter-platform {host}"))["packages"]
    return [
        Crate(f"{it['name']} {it['version']}", it["license"] or "", it["repository"] or "", notice_files(Path(it["manifest_path"]).parent))
        for it in packages
        if it["source"] and (it["name"], f"v{it['version']}") in linked
    ]


def texts_of(crate: Crate, crates: list[Crate], standard_texts: Path) -> dict[str, str]:
    """A crate that was published without its licence gets that of its repository, or else the standard text."""
    if crate.has_licence_text():
        return crate.texts
    for other in crates:
        if other.repository and (other.repository, other.licence) == (crate.repository, crate.licence) and other.has_licence_text():
            return {f"{name} of {other.name}": text for name, text in other.texts.items()}
    standard = standard_texts / f"{crate.licence}.txt"
    if not standard.is_file():
        sys.exit(f"packaging/notices.py: {crate.name} lacks the text of its licence ({crate.licence}): use a version that has it")
    return crate.texts | {"the standard text, because the crate has none; the copyright is its authors'": standard.read_text("utf-8")}


def render(crates: list[Crate], standard_texts: Path) -> str:
    numbers: dict[str, int] = {}
    lines = [HEADER]
    for crate in crates:
        lines.append(f"{crate.name} ({crate.licence}) {crate.repository}")
        for name, text in texts_of(crate, crates, standard_texts).items():
            lines.append(f"    [{numbers.setdefault(text.rstrip(), len(numbers) + 1)}] {name}")
    lines += [f"\n======== [{number}] ========\n\n{text}" for text, number in numbers.items()]
    return "\n".join(lines) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    folder = parser.parse_args().folder
    library = next(Path(output("rustc --print sysroot")).glob("share/doc/rust*/COPYRIGHT-library.html"), None)
    if not library:
        sys.exit("packaging/notices.py: this Rust toolchain lacks its notices (COPYRIGHT-library.html): install one with rustup")
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "crates.txt").write_text(render(linked_crates(), library.with_name("licenses")), "utf-8")
    shutil.copyfile(library, folder / "rust-standard-library.html")


if __name__ == "__main__":
    main()
