//! Tests the cache in front of the key service, and the parsing of key ids.

use std::assert_matches;

use super::*;

const OLD: &str = "films:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=";
const NEW: &str = "films:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAI=";

#[tokio::test]
async fn a_key_is_cached_for_the_stated_time_and_old_lines_keep_unwrapping() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |text: &str| std::fs::write(file.path(), text).unwrap();
    write(&format!("\u{feff}# keys\r\n{OLD}\r\n"));
    let service = Box::new(KeyFile::open(file.path().to_owned()).unwrap());
    let kms = Kms::new(service, None, Duration::from_secs(3600), Metrics::new());
    let name = KmsKeyName::parse("films").unwrap();
    let expire = async || {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(3601)).await;
        tokio::time::resume();
    };
    let old = kms.object_key(&name, None).await.unwrap();
    write(&format!("{OLD}\n{NEW}\n"));
    assert_eq!(
        kms.object_key(&name, None).await.unwrap().wrapped,
        old.wrapped
    );
    expire().await;
    let new = kms.object_key(&name, None).await.unwrap();
    let unwrap = async |key: &ObjectKey| {
        Ok(kms
            .object_key(&name, Some(&key.wrapped))
            .await?
            .plain
            .bytes()
            == key.plain.bytes())
    };
    assert_eq!(unwrap(&old).await, Ok(true));
    write(NEW);
    assert_eq!(
        [unwrap(&old).await, unwrap(&new).await],
        [Ok(true), Ok(true)]
    );
    expire().await;
    assert_matches!(unwrap(&old).await, Err(KmsError::Rejected(_)));
}

struct Hanging;

#[boxed]
impl KeyService for Hanging {
    async fn generate(&self, _: &KmsKeyName) -> Result<ObjectKey, KmsError> {
        std::future::pending().await
    }

    async fn unwrap(&self, _: &KmsKeyName, _: &str) -> Result<CustomerKey, KmsError> {
        Ok(CustomerKey::new(&[7; 32]).unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_hang_the_service_is_not_called_for_a_while_and_cached_keys_still_work() {
    let kms = Kms::new(
        Box::new(Hanging),
        None,
        Duration::from_secs(60),
        Metrics::new(),
    );
    let name = KmsKeyName::parse("films").unwrap();
    let works = async |wrapped| kms.object_key(&name, wrapped).await.is_ok();
    assert!(works(Some("cached")).await && !works(None).await);
    assert!(works(Some("cached")).await && !works(Some("other")).await);
    sleep(SLOW_FAILURE_THRESHOLD).await;
    assert!(works(Some("other")).await);
}

#[test]
fn a_key_id_is_a_name_an_alias_or_an_arn() {
    for id in [
        "k",
        "alias/k",
        "arn:aws:kms:k",
        "arn:aws:kms:eu-west-1:123:key/k",
        "arn:aws:kms:::alias/k",
    ] {
        assert_eq!(KmsKeyName::of_id(id), KmsKeyName::parse("k"), "{id}");
    }
    for id in ["", "..", "a/../b", "a b", "a?x", "arn:aws:s3:::k"] {
        assert_eq!(KmsKeyName::of_id(id), None, "{id}");
    }
}
