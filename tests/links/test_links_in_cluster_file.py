"""`[[link]]` in `apply` and `export`."""

import json

from lab import ROOT_KEY, Serve
from stores import refused, with_key


def test_links_are_added_changed_exported_and_pruned(serve):
    with Serve() as store:
        def apply(text, options=""):
            (store.folder / "cluster.toml").write_text(text)
            report = json.loads(store.admin(f"apply cluster.toml --json {options}"))
            return [it["what"] for it in report["changes"]], [it["what"] for it in report["left"]]

        def entry(name, more=""):
            return (f'[[link]]\nname = "{name}"\nurl = "{serve.s3_url}/"\naccess_key = "{ROOT_KEY[0]}"\n'
                    f'secret_file = "secret"\nallow_loopback = true\n{more}\n')

        secret = store.folder / "secret"
        secret.write_text(f"{ROOT_KEY[1]}\r\n", encoding="utf-16")
        both = entry("a", 'limit = "1MiB"\nparallel = 4') + entry("b")
        assert apply(both, "--dry-run") == apply(both) == (["add link a", "add link b"], [])
        exported = store.admin("export")
        assert 'limit = "1MiB"' in exported and ROOT_KEY[1] not in exported
        assert apply(both) == apply(exported) == ([], [])

        store.admin("link update a --parallel 8")
        with_key(store, f"link add c --url {serve.s3_url} KEY")
        one = entry("a", 'limit = "off"\nparallel = 4')
        assert apply(one, "--prune") == (["update link a: limit", "remove link b"], ["link a", "link c"])
        assert apply(one, "--prune --yes") == (["update link a: parallel", "remove link c"], [])
        [link] = json.loads(store.admin("link list --json"))["links"]
        assert (link["bytes_per_second"], link["parallel"]) == (None, 4)

        secret.write_text("a wrong secret")
        output = refused(store, "apply cluster.toml")
        assert "update link a: secret" in output and "SignatureDoesNotMatch" in output
        secret.write_text("\n")
        assert "secret is empty" in refused(store, "apply cluster.toml")
        assert apply(exported.replace(ROOT_KEY[0], "ANOTHERKEY")) == ([], ["link a", "link b"])
