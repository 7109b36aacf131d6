//! Tests that backup manifests on the nodes' drives can be stored, listed, read and removed, and
//! that no other file can be named.

use holdfast_types::FileStore;

use super::*;

const NAME: &str = "backup-0123456789abcdef0123456789abcdef";

fn put(shelf: &dyn FileStore, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = shelf.create()?;
    file.append(bytes)?;
    file.publish(name)
}

fn get(shelf: &dyn FileStore, name: &str) -> std::io::Result<Vec<u8>> {
    let file = shelf.open(name)?;
    let mut bytes = vec![0; file.len_bytes()? as usize + 9];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slips_are_kept_on_the_drives_of_nodes() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let shelves = store.slips();
    assert_eq!(shelves.len(), 2);
    let slip = vec![7; 5 << 20];
    let used = tokio::task::spawn_blocking(move || {
        let shelf = &*shelves[0];
        assert_eq!(shelf.list().unwrap(), [""; 0]);
        put(shelf, NAME, &slip).unwrap();
        let again = put(shelf, NAME, b"other").unwrap_err();
        assert_eq!(again.kind(), std::io::ErrorKind::AlreadyExists);
        assert_eq!(shelf.list().unwrap(), [NAME]);
        assert!(get(shelf, NAME).unwrap() == slip);
        assert_eq!(shelves[1].list().unwrap(), [""; 0]);
        for name in [
            "..",
            "backup-1",
            "x",
            "..%2Fholdfast-drive",
            "backup-/../../holdfast-drive",
        ] {
            assert!(put(shelf, name, b"x").is_err(), "{name}");
            assert!(get(shelf, name).is_err(), "{name}");
            assert!(shelf.remove(name).is_err(), "{name}");
        }
        shelf.remove(NAME).unwrap();
        shelf.remove(NAME).unwrap();
        let gone = get(shelf, NAME).unwrap_err();
        assert_eq!(gone.kind(), std::io::ErrorKind::NotFound);
        shelves
    });
    let shelves = used.await.unwrap();
    node.stop().await;
    let away = tokio::task::spawn_blocking(move || shelves[0].list().unwrap_err().to_string());
    assert!(away.await.unwrap().contains("node n1"));
}
