"""The command line of against_minio.py."""

import argparse
import re

from servers import ROOT


def parse(description: str | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--minio", metavar="PATH", help="the MinIO server")
    parser.add_argument("--other", metavar="PATH", help="another build of Holdfast; rows are then sorted by the ratio to it")
    shape = parser.add_mutually_exclusive_group()
    shape.add_argument("--cluster", dest="nodes", action="store_const", const=6, default=1, help="six nodes each")
    shape.add_argument("--machines", dest="nodes", action="store_const", const=3, help="three machines each")
    shape.add_argument("--large-store", action="store_true", help="the rows of the command line and the console, without MinIO")
    parser.add_argument("--tls", action="store_true", help="TLS in every row of S3")
    parser.add_argument("--only", metavar="WORDS", action="append", default=[],
                        help="the row with this name, or else those whose names have all these phrases,\n"
                             "such as 'GET, TLS, curl'; may be repeated")
    parser.add_argument("--list", action="store_true", help="print the names of the rows")
    parser.add_argument("--repeat", type=int, default=5, help="measured turns of each row (default: 5)")
    parser.add_argument("--loop", type=float, metavar="SECONDS", help="print the servers' pids, and repeat each row for this long")
    parser.add_argument("--json", metavar="FILE", help="write every turn and ratio there, after each row")
    scale = parser.add_mutually_exclusive_group()
    scale.add_argument("--quick", action="store_true", help="half of the operations, or a tenth of the large store")
    scale.add_argument("--smoke", action="store_true", help="one tiny turn, which shows only that a row works")
    options = parser.parse_args()
    if options.repeat < 1:
        parser.error("--repeat must be at least 1")
    return options


def selected(names: list[str], only: list[str]) -> list[str]:
    chosen = set()
    for words in only or [""]:
        phrases = [re.compile(rf"(?<!\w){re.escape(it.strip())}(?!\w)", re.IGNORECASE) for it in words.split(",") if it.strip()]
        found = [words] if words in names else [name for name in names if all(it.search(name) for it in phrases)]
        if not found:
            raise SystemExit(f"no row has '{words}' in its name: --list prints the names")
        chosen.update(found)
    return [it for it in names if it in chosen]
