"""Browsing, previews, versions, tags and folders."""

import concurrent.futures
import pathlib
import time
import zipfile

import pytest
from lab import fetch
from playwright.sync_api import expect

NAMES = [
    "<img src=x onerror=alert(1)>.txt",
    """it's "quoted" $(true) `x` & a+b=c %41 #?;.txt""",
    "🎬 \u202egpj.exe מסמך مستند",
    "  two  blanks ",
    "long-" + "é" * 497,
]


def put_all(store, bucket, keys, body=b"text"):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: store.s3.put_object(Bucket=bucket, Key=key, Body=body), keys))


def names(tab):
    return tab.main.locator("tbody .entry .name")


def test_odd_names_stay_text_in_pages_links_commands_and_archives(store, new_tab, bucket):
    folder = "<b>'ü'/"
    tab = new_tab(viewport={"width": 390, "height": 800}).sign_in()
    tab.page.on("dialog", lambda it: tab.problems.append(it.message))
    put_all(store, bucket, [folder + name for name in NAMES])
    tab.open("browse", bucket=bucket)
    names(tab).click()
    expect(names(tab)).to_have_count(len(NAMES))
    assert names(tab).all_text_contents() == sorted(NAMES, key=str.encode)
    archive = tab.download(tab.page.get_by_role("button", name="Download as ZIP"))
    with zipfile.ZipFile(archive.path()) as zipped:
        assert {name: zipped.read(name) for name in zipped.namelist()} == dict.fromkeys(NAMES, b"text")

    for name in NAMES:
        tab.open("object", bucket=bucket, key=folder + name)
        assert tab.main.locator("h1").text_content() == name
        expect(tab.region("Preview").locator("pre")).to_have_text("text")
        tab.click("Share")
        tab.confirm()
        assert fetch(tab.dialog.locator(".copyable code").text_content())[2] == b"text"
        tab.click("Done")
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= 390
    tab.open("shares")
    assert {f"{bucket}/{folder}{name}" for name in NAMES} <= set(tab.main.locator(".name").all_text_contents())
    assert tab.main.locator("img, b").count() == 0

    tab.open("object", bucket=bucket, key=folder + NAMES[1])
    tab.click("Delete")
    store.shell(tab.dialog.locator(".command code").text_content())
    assert sorted(store.keys(bucket)) == sorted(folder + name for name in NAMES if name != NAMES[1])


def test_keys_with_dots_and_empty_segments_are_reached_and_stay_inside_an_archive(store, tab, bucket):
    for key in ["..", "a/../b", "a//b"]:
        store.s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
        assert tab.api("GET", f"s3?bucket={bucket}&key={key}") == (200, key)
    tab.open("browse", bucket=bucket)
    with zipfile.ZipFile(tab.download(tab.page.get_by_role("button", name="Download as ZIP")).path()) as zipped:
        assert {name: zipped.read(name) for name in zipped.namelist()} == {"_": b"..", "a/_/b": b"a/../b", "a/_/b~2": b"a//b"}


def test_pictures_and_videos_are_shown_and_no_object_runs_as_a_page(store, tab, bucket):
    script = "<script>localStorage.ran = 1</script>"
    objects = {
        "page.html": ("text/html", script.encode()),
        "drawing.svg": ("image/svg+xml", f'<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7">{script}</svg>'.encode()),
        "film.webm": ("binary/octet-stream", pathlib.Path(__file__).with_name("film.webm").read_bytes()),
        "notes.txt": ("text/plain", "Grüße\r\n".encode("utf-16")),
    }
    for key, (kind, body) in objects.items():
        store.s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType=kind)
    preview = tab.region("Preview")
    tab.open("object", bucket=bucket, key="page.html")
    expect(preview.locator("pre")).to_have_text(script)
    tab.open("object", bucket=bucket, key="notes.txt")
    expect(preview.locator("pre")).to_have_text("Grüße")
    tab.open("object", bucket=bucket, key="drawing.svg")
    expect(preview.locator("img")).to_have_js_property("naturalWidth", 7)
    tab.open("object", bucket=bucket, key="film.webm")
    expect(preview.locator("video")).to_have_js_property("duration", 20)
    assert preview.locator("video").evaluate("""video => new Promise(resolve => {
        video.onseeked = () => resolve([video.currentTime, video.seekable.end(0)]);
        video.currentTime = 15;
    })""") == [15, 20]

    for key in ["page.html", "drawing.svg"]:
        with tab.page.expect_download() as download:
            tab.page.evaluate("url => { location = url }", f"api/s3?bucket={bucket}&key={key}&response-content-disposition=inline")
        assert (download.value.suggested_filename, download.value.path().read_bytes()) == (key, objects[key][1])
    assert tab.page.evaluate("localStorage.ran") is None


def test_rename_tags_versions_and_undelete(store, tab, bucket):
    store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key, body in [("a", b"one"), ("a", b"two"), ("ab", b"other")]:
        store.s3.put_object(Bucket=bucket, Key=key, Body=body)
    tab.open("object", bucket=bucket, key="a")
    expect(tab.region("Versions").locator("tbody tr")).to_have_count(2)
    tab.click("Restore")
    tab.confirm()
    assert store.read(bucket, "a") == b"one"
    for name, value in [("colour", "red"), ("flag", "")]:
        tab.click("Add tag")
        tab.confirm({"Name": name, "Value": value})
    tab.click("Remove tag colour")
    tab.confirm()
    assert store.s3.get_object_tagging(Bucket=bucket, Key="a")["TagSet"] == [{"Key": "flag", "Value": ""}]

    tab.click("Delete")
    expect(tab.dialog).to_contain_text("this can be undone")
    tab.confirm()
    store.s3.delete_object(Bucket=bucket, Key="a")
    expect(names(tab)).to_have_text(["ab"])
    tab.page.get_by_label("Show deleted").check()
    tab.click("Undelete a")
    tab.confirm()
    assert store.read(bucket, "a") == b"one"

    tab.open("object", bucket=bucket, key="a")
    tab.click("Rename")
    tab.fill({"New name": "ab"})
    tab.click("Rename", tab.dialog)
    expect(tab.dialog).to_contain_text("An object with this name exists")
    tab.confirm({"New name": "moved/a+ü"})
    assert [store.read(bucket, key) for key in store.keys(bucket)] == [b"other", b"one"]
    assert tab.download(tab.page.get_by_role("link", name="Download")).suggested_filename == "a+ü"


def test_dropped_files_and_folders_replace_nothing_unasked(store, tab, bucket, tmp_path):
    (tmp_path / "album/raw").mkdir(parents=True)
    files = {"album/a.txt": b"new", "album/raw/empty": b"", "loose.txt": b"loose"}
    for path, content in files.items():
        (tmp_path / path).write_bytes(content)
    store.s3.put_object(Bucket=bucket, Key="in/album/a.txt", Body=b"old")
    tab.open("browse", bucket=bucket, prefix="in/")
    devtools = tab.context.new_cdp_session(tab.page)
    data = {"items": [], "files": [str(tmp_path / "album"), str(tmp_path / "loose.txt")], "dragOperationsMask": 1}
    for step in ["dragEnter", "dragOver", "drop"]:
        devtools.send("Input.dispatchDragEvent", {"type": step, "x": 700, "y": 400, "data": data})
    expect(tab.tray).to_contain_text("Uploaded 2 files")
    expect(tab.tray).to_contain_text("An object with this name exists")
    assert store.read(bucket, "in/album/a.txt") == b"old"
    tab.click("Replace")
    expect(tab.tray).to_have_text("Uploaded 3 files")
    assert {key: store.read(bucket, key) for key in store.keys(bucket)} == {f"in/{key}": it for key, it in files.items()}
    expect(names(tab)).to_have_text(["album/", "loose.txt"])


def test_a_large_folder_is_paged_searched_and_deleted_by_a_job_that_outlives_its_server(store, tab, bucket):
    put_all(store, bucket, ["logs-keep", *(f"logs/{number:03}" for number in range(270))], b"")
    tab.open("browse", bucket=bucket, prefix="logs/")
    expect(names(tab)).to_have_count(100)
    tab.page.get_by_role("link", name="Next page").click()
    expect(names(tab).first).to_have_text("100")
    tab.page.get_by_label("Jump to a prefix").fill("26")
    tab.page.keyboard.press("Enter")
    expect(names(tab)).to_have_count(10)

    store.admin(f"bucket rate-limit {bucket} --requests-per-second 10")
    tab.open("browse", bucket=bucket)
    tab.click("Delete logs/")
    expect(tab.dialog).to_contain_text("270 objects")
    expect(tab.dialog).to_contain_text("can't be undone")
    tab.confirm()
    expect(tab.tray).to_contain_text("of 270 objects")
    # Without a page that polls, the job is not taken over.
    tab.page.goto("about:blank")
    store.restart()
    store.admin(f"bucket rate-limit {bucket} --none")
    assert len(store.keys(bucket)) > 1
    # Listings have whole seconds.
    time.sleep(1.1)
    store.s3.put_object(Bucket=bucket, Key="logs/newer")
    tab.page.goto(store.console)
    expect(tab.tray).to_contain_text("1 object written meanwhile stayed")
    assert store.keys(bucket) == ["logs-keep", "logs/newer"]
    tab.click("Dismiss deletion")
    expect(tab.tray).to_be_hidden()


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_entries_are_sorted_selected_downloaded_and_deleted(store, tab, bucket):
    odd = NAMES[1]
    sizes = {"a.png": 2000, "a.png.zip": 1, "dir/x": 5, "dir2/y": 5, odd: 30, "z.mp4": 400}
    for key, size in sizes.items():
        store.s3.put_object(Bucket=bucket, Key=f"in/{key}", Body=b"x" * size)
    tab.open("browse", bucket=bucket, prefix="in/")
    types = [it.get_attribute("data-type") for it in tab.main.locator(".entry").all()]
    assert types == ["folder", "folder", "image", "archive", "text", "video"]
    tab.page.get_by_label("Select dir/").check()
    tab.click("Size")
    expect(names(tab)).to_have_text(["dir/", "dir2/", "a.png", "z.mp4", odd, "a.png.zip"])
    tab.page.get_by_label("Select a.png", exact=True).check()
    tab.page.get_by_label("Select it's").click(modifiers=["Shift"])
    with zipfile.ZipFile(tab.download(tab.page.get_by_label("Download the selection")).path()) as zipped:
        assert {it: len(zipped.read(it)) for it in zipped.namelist()} == {it: sizes[it] for it in ["a.png", "dir/x", odd, "z.mp4"]}

    store.s3.delete_object(Bucket=bucket, Key="in/a.png")
    tab.click("Download the selection")
    expect(tab.dialog).to_contain_text("“a.png” no longer exists")
    tab.click("Done")
    tab.click("Delete the selection")
    expect(tab.dialog).to_contain_text("1 folder and 3 objects")
    tab.confirm()
    expect(names(tab)).to_have_text(["dir2/", "a.png.zip"])
    assert store.keys(bucket) == ["in/a.png.zip", "in/dir2/y"]

    tab.choose("Upload files", {"name": "new.txt", "mimeType": "", "buffer": b"x"})
    expect(tab.tray).to_contain_text("Uploaded 1 file")
    tray = tab.tray.bounding_box()
    assert tray["x"] + tray["width"] <= tab.main.bounding_box()["x"]
    expect(tab.tray).to_be_hidden()


def test_a_selection_reports_the_entries_that_were_not_deleted(store, new_tab, bucket):
    put_all(store, bucket, ["a", "b", "c"])
    arn = f"arn:aws:s3:::{bucket}"
    tab = new_tab().sign_in(store.new_user("finn", ("s3:ListBucket", arn), ("s3:DeleteObject", [f"{arn}/a", f"{arn}/c"])))
    tab.open("browse", bucket=bucket)
    tab.page.get_by_label("Select all").check()
    tab.click("Delete the selection")
    tab.click("Delete", tab.dialog)
    expect(tab.dialog).to_contain_text("1 of 3 was not deleted. b:")
    assert store.keys(bucket) == ["b"]


def test_sorting_and_filtering_cover_the_whole_folder(store, tab, bucket):
    put_all(store, bucket, [f"{it:03}.log" for it in range(230)])
    store.s3.put_object(Bucket=bucket, Key="zz-Largest", Body=bytes(9999))
    tab.open("browse", bucket=bucket)
    tab.click("Size")
    expect(names(tab).first).to_have_text("zz-Largest")
    expect(tab.page.get_by_role("link", name="Next page")).to_be_hidden()
    tab.click("Show more")
    expect(names(tab)).to_have_count(200)
    tab.page.get_by_label("Filter by name").fill("largest")
    expect(names(tab)).to_have_text(["zz-Largest"])


def test_a_selection_is_copied_moved_and_undeleted(store, tab, bucket):
    def choose(verb, **query):
        tab.open("browse", bucket=bucket, **query)
        tab.page.get_by_label("Select all").check()
        tab.click(f"{verb} the selection")

    store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put_all(store, bucket, ["in/a b", "in/dir/c"])
    store.s3.put_object(Bucket=bucket, Key="taken/a b", Body=b"kept")
    choose("Copy", prefix="in/")
    for folder, message in [("in/dir", "inside the selection"), ("taken", "1 of 2 was not copied")]:
        tab.fill({"To folder": folder})
        tab.click("Copy", tab.dialog)
        expect(tab.dialog).to_contain_text(message)
    tab.click("Cancel")
    choose("Move", prefix="in/")
    tab.confirm({"To folder": "out"})
    moved = ["out/a b", "out/dir/c", "taken/a b", "taken/dir/c"]
    assert store.keys(bucket) == moved and store.read(bucket, "taken/a b") == b"kept"
    for key in moved[:2]:
        store.s3.delete_object(Bucket=bucket, Key=key)
    choose("Undelete", prefix="out/", deleted=1)
    tab.click("Undelete", tab.dialog)
    expect(tab.dialog).to_be_hidden()
    assert store.keys(bucket) == moved
