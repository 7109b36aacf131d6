"""`git add --all` takes no key from a new data, cluster or certificate folder, or from a drive."""

from lab import BareServe, wait


def test_new_folders_ignore_themselves():
    with BareServe() as store:
        store.shell("holdfast cluster init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --drive /srv/a --drive /srv/b")
        store.shell("holdfast admin certs init && holdfast admin certs machine m1")
        assert (store.folder / "data/master-keys").exists() and (store.folder / "holdfast-cluster/environment").exists()
        staged = store.shell("git init -q && git add --all && git ls-files").split()
        assert staged == ["bin/holdfast", "serve.log"]

        # An owner who wants the folder in Git deletes the file.
        store.stop()
        (store.folder / "data/.gitignore").unlink()
        store.start()
        assert not (store.folder / "data/.gitignore").exists()


def test_drives_outside_the_data_folder_ignore_their_shares():
    with BareServe() as store:
        store.stop()
        drives = [store.folder / f"drive{it}" for it in range(4)]
        for drive in drives:
            drive.mkdir()
        store.start("--shared-disk", *(f"--drive={it}" for it in drives), data="other")
        store.wait_until_ready()
        wait("each drive has a share", lambda: all(list(it.glob("keys/share-*")) for it in drives))
        store.stop()
        staged = store.shell("git init -q && git add --all && git ls-files").split()
        assert "drive0/holdfast-drive" in staged and not [it for it in staged if "key" in it]
