"""Stands in for ssh and remote.sh. A machine is the file NAME.json in the current folder, and the file `steps` is the log."""

import io
import json
import pathlib
import re
import shlex
import sys

PEERS, SETTINGS = "etc/holdfast/peers", ["etc/holdfast/environment", "etc/holdfast/holdfast.toml"]


def machines():
    return {it.stem: json.loads(it.read_text()) for it in pathlib.Path().glob("*.json")}


def log(*words):
    with open("steps", "a") as steps:
        print(*words, file=steps)


def describe(machine):
    files = machine.get("files", {})
    print(f"identity: {machine.get('identity', '')}\nversion: {machine.get('version', '')}")
    print(f"architecture: {machine.get('architecture', 'amd64')}")
    if SETTINGS[0] in files:
        print("running: yes\nused-drives: yes")
    print(f"applied: {machine.get('applied', '')}\nbroken: {'yes' * machine.get('is_broken', False)}")
    print(f"plan-copy:\n{files.get('etc/holdfast/plan-copy', '')}", end="")


def admin(name, machine, words):
    match words:
        case ["--json", *_] if machine.get("is_silent"):
            sys.exit("the database does not respond")
        case ["--json", "node", "may-stop", node]:
            log(node, "may-stop")
            reasons = machines()[node].get("reasons", [])
            print(json.dumps({"may_stop": not reasons, "reasons": reasons}))
        case ["--json", "node", "list"]:
            counts = dict.fromkeys(["drives", "drives_online", "drives_draining", "drives_empty", "capacity_bytes", "free_bytes"], 0)
            rest = counts | {"zone": "", "reason": "", "new_folders": []}
            print(json.dumps({"nodes": [rest | {"name": name, "online": it.get("is_online", False), "drives": it.get("drives", 0)}
                                        for name, it in machines().items()]}))
        case ["apply", _, *options]:
            log(name, "apply", *options)


def install(name, machine, archive, options):
    import tarfile

    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        files = {it.name.removeprefix("./"): tar.extractfile(it).read().decode() for it in tar if it.isfile()}
    installed = machine.setdefault("files", {})
    if options == ["--check"]:
        if SETTINGS[0] in installed and any(files[it] != installed[it] for it in SETTINGS):
            print("restarts: holdfast-cluster")
        print(*(f"unmerged: {it}" for it in machine.get("unmerged", [])))
        return
    log(name, "install", *options)
    if machine.get("fails") or options == [machine.get("fails_with")]:
        sys.exit("error: it fails")
    if options == ["--passwords"]:
        return
    if options == ["--trust"]:
        installed[f"{PEERS}/authority.pem"] += files[f"{PEERS}/authority.pem"]
        return
    variables = dict(it.split("=", 1) for it in files["machine.sh"].splitlines()[1:])
    machine["identity"] = f"{variables['cluster_id']} {variables['name']}"
    machine["is_broken"] = "BREAK" in files.get(SETTINGS[0], "")
    installed.update(files)


def check_trust():
    """The first authority in a machine's folder has issued its certificates."""
    running = [it for it in machines().values() if "issuer" in it and not it.get("is_down") and it["files"]]
    assert all(one["issuer"] in other["files"][f"{PEERS}/authority.pem"] for one in running for other in running)


def main(destination, command):
    found = [it for it in machines().items() if destination in (it[0], it[1]["address"]) and not it[1].get("is_down")]
    if not found:
        sys.exit(f"ssh: connect to host {destination} port 22: No route to host")
    (name, machine), words = found[0], shlex.split(command)
    files = sys.stdin.buffer.read().partition(b"; exit; }\n")[2]
    match words[words.index("--") + 1 :]:
        case ["greet", address]:
            print("Welcome\nsudo" if address in ("", machine["address"]) else "other-address")
        case ["describe", *_]:
            describe(machine)
        case ["ready" | "serves_again", *_] if machine.get("is_broken"):
            sys.exit("error: reads no, writes no")
        case ["note_applied", digest]:
            machine["applied"] = digest
        case ["keys"]:
            print("", *(machine["files"].get(it, "") for it in [SETTINGS[0], f"{PEERS}/authority.pem", f"{PEERS}/revoked"]), sep="\0", end="")
        case ["sql_on_leader"] if name != "m3":
            sys.exit("error: it is not the leader")
        case ["sql_on_leader"]:
            log(name, re.search(r"\w+ ROLE", files.decode())[0])
        case ["admin", *rest]:
            admin(name, machine, rest)
        case ["package", version]:
            assert files == b"package"
            log(name, "package")
            machine["version"] = version
        case ["install", *options]:
            install(name, machine, files, options)
            if options not in (["--check"], ["--trust"], ["--passwords"]) and (trusted := machine["files"].get(f"{PEERS}/authority.pem")):
                machine["issuer"] = trusted.partition("-----END")[0]
    pathlib.Path(f"{name}.json").write_text(json.dumps(machine))
    if "install" in words and "--check" not in words:
        check_trust()


if "-O" not in sys.argv:
    main(*sys.argv[-2:])
