"""Manages the database of a Holdfast cluster. Run it as root on a database machine. Each command is safe to repeat."""

import argparse
import io
import os
import signal
import sys
from collections.abc import Callable
from contextlib import nullcontext

from .clients import Json, Unavailable, attempt
from .machine import Machine, Refused, lock
from .monitor import Monitor
from .move_leader import move_leader
from .rejoin import rejoin
from .server import single_site
from .takeover import take_over
from .upgrade import upgrade


def status(machine: Machine) -> None:
    problems = Monitor(machine).etcd_problems()
    rows = [("SERVER", "SITE", "POSTGRESQL", "ETCD")]
    for server in machine.servers:
        state = "Patroni does not respond"
        if patroni := attempt(machine.patroni_of(server).get, "/patroni"):
            role = "leader" if patroni.get("role") == "primary" else f"standby, {patroni.get('replication_state', 'not streaming')}"
            state = (role if patroni["state"] == "running" else patroni["state"]) + (", paused" if patroni.get("pause") else "")
        unlisted = "not a member" if None in problems.values() else "unknown"
        rows.append((server["name"], server["site"], state, problems.get(server["name"], unlisted) or "running"))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("", "  ".join(map(str.ljust, row, widths)).rstrip())
    for server in machine.servers:
        if single_site(attempt(machine.etcd_of(server).get, "config")) == server["name"]:
            print(f"{server['name']} has taken over. To end that, run `sudo holdfast-database rejoin` at the other site.")


def parse() -> Json:
    parser = argparse.ArgumentParser(prog="holdfast-database", description=__doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def add(function: Callable[..., None], text: str) -> argparse.ArgumentParser:
        command = commands.add_parser(function.__name__.replace("_", "-"), help=text, description=text)
        command.set_defaults(function=function)
        return command

    add(status, "Show the state of PostgreSQL and etcd on each database machine.")
    add(move_leader, "Move the leader to a region or a machine.").add_argument("target", metavar="REGION")
    add(take_over, "With two sites and no witness: continue without the other site.").add_argument(
        "--stopped", metavar="REGION", help="confirm that this region's database machine is stopped and has not taken over"
    )
    add(rejoin, "After the other site's takeover: make this machine its synchronous standby.")
    add(upgrade, "Upgrade this server to a major version of PostgreSQL, the leader first.").add_argument("version", type=int)
    return vars(parser.parse_args())


def main() -> None:
    arguments = parse()
    function = arguments.pop("function")
    if os.geteuid() != 0:
        raise Refused("this command must run as root: use sudo")
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    os.chdir("/")
    # A lost terminal must not leave the services stopped.
    for number in [signal.SIGHUP, signal.SIGTERM]:
        signal.signal(number, signal.default_int_handler)
    with nullcontext() if function == status else lock("database"):
        function(Machine(), **arguments)


if __name__ == "__main__":
    try:
        main()
    except (Refused, OSError) as error:
        sys.exit(f"error: {error}")
    except Unavailable as error:
        sys.exit(f"error: {error}. Check `sudo holdfast-database status`, then repeat this command")
    except (KeyboardInterrupt, EOFError):
        sys.exit("error: interrupted. Repeat this command to finish it")
