//! Tests the rate limits of buckets and keys with an injected clock.

use bytes::Bytes;
use http_body::Body as _;
use http_body_util::{BodyExt, Full};

use super::*;

fn limit(of: RateLimited, name: &str, requests: u64, bytes: u64) -> NamedRateLimit {
    NamedRateLimit {
        of,
        name: name.to_owned(),
        limit: RateLimit {
            requests_per_second: (requests > 0).then_some(requests),
            bytes_per_second: (bytes > 0).then_some(bytes),
        },
    }
}

fn limits(all: &[NamedRateLimit], now: Instant) -> RateLimits {
    let limits = RateLimits::default();
    limits.set_all(all.to_vec(), now);
    limits
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const BUCKET: RateLimited = RateLimited::Bucket;
const KEY: RateLimited = RateLimited::Key;

#[test]
fn a_limit_is_met_exactly_and_passed_by_none() {
    let now = Instant::now();
    let limits = limits(&[limit(BUCKET, "b", 3, 0), limit(KEY, "k", 5, 0)], now);
    for _ in 0..3 {
        assert!(!limits.admit("k", Some("b"), now).unwrap().is_none());
    }
    let refused = limits.admit("k", Some("b"), now).unwrap_err();
    assert_eq!((refused.of, refused.what), (BUCKET, Rate::Requests));
    assert_eq!(refused.wait.as_millis(), 333);
    assert_eq!(refused.retry_after_seconds(), 1);
    assert_eq!(
        refused.to_string(),
        "the bucket's limit of requests is reached"
    );
    // The key has two requests left, because the bucket's rejection did not charge it.
    for _ in 0..2 {
        limits.admit("k", Some("other"), now).unwrap();
    }
    let refused = limits.admit("k", None, now).unwrap_err();
    assert_eq!((refused.of, refused.what), (KEY, Rate::Requests));
    assert_eq!(
        refused.to_string(),
        "the access key's limit of requests is reached"
    );
    // Likewise, the key's rejection did not charge the bucket.
    let later = now + Duration::from_millis(334);
    assert!(limits.admit("k", Some("b"), later).is_ok());
    assert_eq!(
        (limits.refused(BUCKET, "b"), limits.refused(KEY, "k")),
        (1, 1)
    );
}

#[test]
fn a_bucket_and_a_key_of_one_name_are_two() {
    let now = Instant::now();
    let limits = limits(&[limit(BUCKET, "same", 1, 0)], now);
    limits.admit("same", Some("same"), now).unwrap();
    assert!(limits.admit("same", Some("same"), now).is_err());
    for _ in 0..10 {
        assert!(limits.admit("same", Some("b"), now).unwrap().is_none());
        assert!(limits.admit("same", None, now).unwrap().is_none());
    }
}

#[test]
fn where_both_must_wait_the_longer_wait_is_told() {
    let now = Instant::now();
    let limits = limits(&[limit(BUCKET, "b", 9, 100), limit(KEY, "k", 9, 100)], now);
    let both = limits.admit("k", Some("b"), now).unwrap();
    let key = limits.admit("k", None, now).unwrap();
    both.take_bytes(600, now);
    key.take_bytes(500, now);
    let refused = limits.admit("k", Some("b"), now).unwrap_err();
    assert_eq!((refused.of, refused.what), (KEY, Rate::Bytes));
    assert_eq!(refused.wait.as_millis(), 10_010);
    assert_eq!(refused.retry_after_seconds(), 11);
}

/// Reloading unchanged limits neither adds nor removes tokens.
#[test]
fn limits_that_stay_the_same_go_on_where_they_are() {
    let now = Instant::now();
    let first = [limit(BUCKET, "b", 2, 100), limit(KEY, "k", 0, 100)];
    let limits = limits(&first, now);
    let meters = limits.admit("k", Some("b"), now).unwrap();
    limits.set_all(first.to_vec(), now);
    limits.admit("k", Some("b"), now).unwrap();
    limits.set_all(first.to_vec(), now);
    assert!(limits.admit("k", Some("b"), now).is_err());
    // A body that began before the reload still counts.
    meters.take_bytes(300, now + secs(1));
    let refused = limits.admit("k", None, now + secs(1)).unwrap_err();
    assert_eq!((refused.of, refused.what), (KEY, Rate::Bytes));
    // A changed limit starts afresh, but the bucket's other limit does not.
    let changed = vec![limit(BUCKET, "b", 3, 100), limit(KEY, "k", 0, 101)];
    limits.set_all(changed, now + secs(1));
    assert!(limits.admit("k", None, now + secs(1)).is_ok());
    let refused = limits.admit("k", Some("b"), now + secs(1)).unwrap_err();
    assert_eq!((refused.of, refused.what), (BUCKET, Rate::Bytes));
    assert_eq!(limits.refused(BUCKET, "b"), 2);
    // Removing a limit also removes its counters.
    limits.set_all(Vec::new(), now + secs(1));
    assert!(limits.admit("k", Some("b"), now).unwrap().is_none());
    assert_eq!(limits.refused(BUCKET, "b"), 0);
}

#[test]
fn names_that_have_no_limit_are_not_remembered() {
    let now = Instant::now();
    let limits = limits(&[limit(BUCKET, "b", 1, 1), limit(KEY, "k", 1, 1)], now);
    for number in 0..1000 {
        let name = format!("name-{number}");
        assert!(limits.admit(&name, Some(&name), now).unwrap().is_none());
    }
    let set = limits.set.read();
    assert_eq!((set.buckets.len(), set.keys.len()), (1, 1));
}

#[test]
fn requests_at_once_get_exactly_what_there_is() {
    let now = Instant::now();
    let all = [limit(BUCKET, "b", 100, 0), limit(KEY, "k", 70, 0)];
    let limits = limits(&all, now);
    let admitted = |bucket: &'static str| {
        let limits = &limits;
        move || {
            (0..40)
                .filter(|_| limits.admit("k", Some(bucket), now).is_ok())
                .count()
        }
    };
    let sum: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8)
            .map(|n| scope.spawn(admitted(if n % 2 == 0 { "b" } else { "c" })))
            .collect();
        threads.into_iter().map(|one| one.join().unwrap()).sum()
    });
    assert_eq!(sum, 70);
}

#[tokio::test(start_paused = true)]
async fn a_body_is_passed_on_whole_and_counted() {
    let now = Instant::now();
    let limits = limits(&[limit(KEY, "k", 0, 10)], now);
    let meters = limits.admit("k", None, now).unwrap();
    let body = Metered::new(Full::new(Bytes::from(vec![7; 35])), meters);
    assert_eq!(body.size_hint().exact(), Some(35));
    assert!(!body.is_end_stream());
    assert!(
        limits.admit("k", None, now).is_ok(),
        "nothing has flowed yet"
    );
    let passed = body.collect().await.unwrap().to_bytes();
    assert_eq!(passed, vec![7; 35]);
    let refused = limits.admit("k", None, now).unwrap_err();
    assert_eq!(refused.what, Rate::Bytes);
    assert_eq!(refused.wait.as_millis(), 2600);
    assert!(limits.admit("k", None, now + refused.wait).is_ok());
}

#[test]
fn the_keys_of_an_account_share_its_limit() {
    use holdfast_identity::{Account, AccountId};

    let now = Instant::now();
    let id = AccountId::FIRST.to_string();
    let limits = limits(
        &[
            limit(RateLimited::Account, &id, 2, 0),
            limit(BUCKET, "b", 3, 0),
        ],
        now,
    );
    let admit = |account, key: &str| {
        limits.admit_request(Some(&Identity::root(account, key)), Some("b"), now)
    };
    admit(Account::first(), "one").unwrap();
    admit(Account::first(), "two").unwrap();
    let refused = admit(Account::first(), "three").unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the account's limit of requests is reached"
    );
    assert_eq!(limits.refused(RateLimited::Account, &id), 1);
    // The refused request took nothing from the bucket, and other callers are not affected.
    let other = Account {
        id: AccountId::parse("200000000002").unwrap(),
        ..Account::first()
    };
    admit(other, "four").unwrap();
    assert!(limits.admit_request(None, None, now).unwrap().is_none());
}

#[test]
fn a_provisional_request_is_charged_once_and_only_if_it_is_confirmed() {
    let (limits, now) = (RateLimits::default(), Instant::now());
    let limit = RateLimit {
        requests_per_second: Some(2),
        bytes_per_second: Some(10),
    };
    let (of, name) = (RateLimited::Bucket, "b".to_owned());
    limits.set_all(vec![NamedRateLimit { of, name, limit }], now);
    let admit = || limits.admit_provisionally(None, Some("b"), now);
    for _ in 0..5 {
        admit().unwrap().take_bytes(1000, now);
    }
    let meters = admit().unwrap();
    meters.confirm(now);
    meters.confirm(now);
    admit().unwrap().confirm(now);
    assert_eq!(admit().unwrap_err().what, Rate::Requests);
}
