//! Tests that backup manifests on the nodes' drives can be stored, listed, read and removed, and
//! that no other file can be named.

use holdfast_types::FileStore;

use super::*;

const NAME: &str = "backup-0123456789abcdef0123456789abcdef";

fn put(file_store: &dyn FileStore, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = file_store.create()?;
    file.append(bytes)?;
    file.publish(name)
}

fn get(file_store: &dyn FileStore, name: &str) -> std::io::Result<Vec<u8>> {
    let file = file_store.open(name)?;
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
    let file_stores = store.manifest_stores();
    assert_eq!(file_stores.len(), 2);
    let slip = vec![7; 5 << 20];
    let used = tokio::task::spawn_blocking(move || {
        let file_store = &*file_stores[0];
        assert_eq!(file_store.list().unwrap(), [""; 0]);
        put(file_store, NAME, &slip).unwrap();
        let again = put(file_store, NAME, b"other").unwrap_err();
        assert_eq!(again.kind(), std::io::ErrorKind::AlreadyExists);
        assert_eq!(file_store.list().unwrap(), [NAME]);
        assert!(get(file_store, NAME).unwrap() == slip);
        assert_eq!(file_stores[1].list().unwrap(), [""; 0]);
        for name in [
            "..",
            "backup-1",
            "x",
            "..%2Fholdfast-drive",
            "backup-/../../holdfast-drive",
        ] {
            assert!(put(file_store, name, b"x").is_err(), "{name}");
            assert!(get(file_store, name).is_err(), "{name}");
            assert!(file_store.remove(name).is_err(), "{name}");
        }
        file_store.remove(NAME).unwrap();
        file_store.remove(NAME).unwrap();
        let gone = get(file_store, NAME).unwrap_err();
        assert_eq!(gone.kind(), std::io::ErrorKind::NotFound);
        file_stores
    });
    let file_stores = used.await.unwrap();
    node.stop().await;
    let away = tokio::task::spawn_blocking(move || file_stores[0].list().unwrap_err().to_string());
    assert!(away.await.unwrap().contains("node n1"));
}
