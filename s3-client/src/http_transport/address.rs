//! Computes the host that serves a bucket. It is derived from the configured host, and never taken
//! from a response.

/// Returns the host for another region, if the service's host names follow AWS's pattern. Other
/// hosts are returned unchanged.
pub(super) fn regional_host(host: &str, configured_region: &str, region: &str) -> String {
    let mut labels: Vec<&str> = host.split('.').collect();
    match labels[..] {
        ["s3", "amazonaws", "com"] => labels.insert(1, region),
        ["s3" | "s3-fips", "dualstack", _, "amazonaws", "com", ..] => labels[2] = region,
        ["s3" | "s3-fips", _, "amazonaws", "com", ..] => labels[1] = region,
        ["s3", old, _, _, ..] if old == configured_region => labels[1] = region,
        _ => {}
    }
    labels.join(".")
}

/// Whether the text can be one label of a host name.
pub(super) fn is_label(text: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Splits a path-style target into its bucket, and the rest without its first slash.
pub(super) fn split_bucket(target: &str) -> (&str, &str) {
    let target = target.strip_prefix('/').unwrap_or(target);
    let (bucket, rest) = target.split_at(target.find(['/', '?']).unwrap_or(target.len()));
    (bucket, rest.strip_prefix('/').unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_region_in_a_host_changes() {
        for (host, expected) in [
            ("s3.amazonaws.com", "s3.new.amazonaws.com"),
            ("s3.eu-west-1.amazonaws.com", "s3.new.amazonaws.com"),
            ("s3.cn-north-1.amazonaws.com.cn", "s3.new.amazonaws.com.cn"),
            (
                "s3.dualstack.old.amazonaws.com",
                "s3.dualstack.new.amazonaws.com",
            ),
            ("s3.old.example.com", "s3.new.example.com"),
            ("s3.other.example.com", "s3.other.example.com"),
            ("s3.old.example", "s3.old.example"),
        ] {
            assert_eq!(regional_host(host, "old", "new"), expected);
        }
        assert!(is_label("eu-west-1") && !is_label("example.com/") && !is_label(""));
    }

    #[test]
    fn a_key_keeps_its_leading_slash() {
        assert_eq!(split_bucket("/b//k?x="), ("b", "/k?x="));
        assert_eq!(split_bucket("/b?x="), ("b", "?x="));
        assert_eq!(split_bucket("/?x="), ("", "?x="));
    }
}
