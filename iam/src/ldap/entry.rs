//! Interprets the attributes of a directory entry, and builds search filters.

use std::collections::HashMap;

use ldap3::{SearchEntry, ldap_escape};
use uuid::Uuid;

/// The attributes that every search requests. A server ignores those that it does not know.
pub(super) const ATTRIBUTES: [&str; 9] = [
    "supportedCapabilities",
    "entryUUID",
    "objectGUID",
    "objectSid",
    "primaryGroupID",
    "userAccountControl",
    "accountExpires",
    "nsAccountLock",
    "pwdAccountLockedTime",
];

/// The flag of a disabled account in `userAccountControl`.
const ACCOUNT_DISABLED: u64 = 2;
/// The time from 1601, where Active Directory begins to count, to 1970.
const WINDOWS_EPOCH_MS: u64 = 11_644_473_600_000;

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) dn: String,
    /// By the attribute's name in lower case.
    values: HashMap<String, Vec<Vec<u8>>>,
}

impl Entry {
    pub(super) fn new(entry: SearchEntry) -> Self {
        // The library takes a binary value for text if it happens to be valid UTF-8.
        let texts = (entry.attrs.into_iter()).map(|(name, values)| {
            (
                name,
                Vec::from_iter(values.into_iter().map(String::into_bytes)),
            )
        });
        let all = texts.chain(entry.bin_attrs);
        Self {
            dn: with_lowercase_types(&entry.dn),
            values: all.map(|it| (it.0.to_ascii_lowercase(), it.1)).collect(),
        }
    }

    fn values(&self, attribute: &str) -> &[Vec<u8>] {
        let values = self.values.get(&attribute.to_ascii_lowercase());
        values.map(Vec::as_slice).unwrap_or_default()
    }

    fn text(&self, attribute: &str) -> Option<&str> {
        std::str::from_utf8(self.values(attribute).first()?).ok()
    }

    pub(super) fn number(&self, attribute: &str) -> Option<u64> {
        self.text(attribute)?.parse().ok()
    }

    pub(super) fn has(&self, attribute: &str, value: &str) -> bool {
        let mut values = self.values(attribute).iter();
        values.any(|it| it.eq_ignore_ascii_case(value.as_bytes()))
    }

    /// Returns the id that the entry keeps when it is renamed or moved.
    pub(super) fn id(&self) -> Option<String> {
        let id = match self.values("objectGUID").first() {
            Some(bytes) => Uuid::from_slice_le(bytes),
            None => Uuid::try_parse(self.text("entryUUID")?),
        };
        Some(id.ok()?.to_string())
    }

    /// Returns the name under which `user_filter` finds the entry, in the directory's spelling.
    pub(super) fn name(&self, user_filter: &str) -> String {
        let name = name_tests(user_filter).find_map(|(attribute, suffix)| {
            let value = self.text(attribute)?;
            let (name, end) = value.split_at_checked(value.len().checked_sub(suffix.len())?)?;
            end.eq_ignore_ascii_case(suffix).then_some(name)
        });
        name.unwrap_or(&self.dn).replace(char::is_control, " ")
    }

    /// Returns whether an administrator has disabled the account, or it has expired. A lockout after
    /// wrong passwords does not count, or anybody could end another person's sessions.
    pub(super) fn is_disabled(&self, now_ms: u64) -> bool {
        let flags = self.number("userAccountControl").unwrap_or(0);
        // The unit is 100 ns, and 0 means never.
        let expiry = self.number("accountExpires").filter(|it| *it != 0);
        flags & ACCOUNT_DISABLED != 0
            || expiry.is_some_and(|it| it / 10_000 <= now_ms + WINDOWS_EPOCH_MS)
            || self.has("nsAccountLock", "true")
            || (self.text("pwdAccountLockedTime")).is_some_and(|it| it.starts_with("000001010000"))
    }

    /// Returns the filter for a person's primary group in Active Directory, usually Domain Users.
    /// That group does not list its members. Its SID differs from theirs only in the last number.
    pub(super) fn primary_group_filter(&self) -> Option<String> {
        let (domain, _) = self.values("objectSid").first()?.split_last_chunk::<4>()?;
        let group = u32::try_from(self.number("primaryGroupID")?).ok()?;
        let sid = [domain, &group.to_le_bytes()[..]].concat();
        Some(format!("(objectSid={})", escape_bytes(&sid)))
    }
}

/// Returns the filter for the entry with this id.
pub(super) fn id_filter(id: &str, is_active_directory: bool) -> String {
    let id = Uuid::try_parse(id).unwrap_or_default();
    match is_active_directory {
        true => format!("(objectGUID={})", escape_bytes(&id.to_bytes_le())),
        false => format!("(entryUUID={id})"),
    }
}

/// Replaces `%s` by `name` and `%d` by `dn`. Both stay text, whatever they contain.
pub(super) fn fill(filter: &str, name: &str, dn: &str) -> String {
    let (name, dn) = (ldap_escape(name), ldap_escape(dn));
    Vec::from_iter(filter.split("%d").map(|it| it.replace("%s", &name))).join(&*dn)
}

/// Returns the attribute and the suffix of each `(ATTRIBUTE=%sSUFFIX)` in a user filter.
pub(super) fn name_tests(user_filter: &str) -> impl Iterator<Item = (&str, &str)> {
    let tests = user_filter.split(['(', ')']);
    tests.filter_map(|it| it.split_once("=%s"))
}

fn escape_bytes(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|it| format!("\\{it:02x}"))).concat()
}

/// Turns `CN=Ann,DC=acme` into `cn=Ann,dc=acme`, the form that policies from MinIO expect.
fn with_lowercase_types(dn: &str) -> String {
    let (mut result, mut is_type, mut is_escaped) = (String::new(), true, false);
    for next in dn.chars() {
        result.push(if is_type {
            next.to_ascii_lowercase()
        } else {
            next
        });
        if !is_escaped && matches!(next, ',' | '+' | '=') {
            is_type = next != '=';
        }
        is_escaped = !is_escaped && next == '\\';
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(attributes: &[(&str, &str)]) -> Entry {
        let owned = |it: &(&str, &str)| (it.0.to_owned(), vec![it.1.to_owned()]);
        Entry::new(SearchEntry {
            dn: r"CN=Lee\, Ann,DC=Acme".to_owned(),
            attrs: attributes.iter().map(owned).collect(),
            bin_attrs: HashMap::new(),
        })
    }

    #[test]
    fn names_and_dns_stay_text_in_a_filter() {
        let filter = fill("(|(uid=%s)(member=%d))", "*)(ü=%d\0", r"cn=%s\, (x)");
        assert_eq!(
            filter,
            r"(|(uid=\2a\29\28ü=%d\00)(member=cn=%s\5c, \28x\29))"
        );
        assert!(ldap3::parse_filter(&filter).is_ok());
    }

    #[test]
    fn the_name_is_the_first_attribute_that_the_filter_tests() {
        let ann = entry(&[("MAIL", "ann@Acme.test")]);
        assert_eq!(ann.name("(|(uid=%s)(mail=%s))"), "ann@Acme.test");
        assert_eq!(ann.name("(&(a=b)(mail=%s@acme.test))"), "ann");
        assert_eq!(ann.name("(uid=%s)"), r"cn=Lee\, Ann,dc=Acme");
    }

    #[test]
    fn a_guid_that_is_valid_text_is_still_binary() {
        let id = entry(&[("objectGUID", "0123456789abcdef")]).id().unwrap();
        assert_eq!(id, "33323130-3534-3736-3839-616263646566");
        assert!(id_filter(&id, true).starts_with(r"(objectGUID=\30\31\32\33\34"));
    }

    #[test]
    fn only_an_administrator_or_an_expiry_disables() {
        for (attribute, value, is_disabled) in [
            ("userAccountControl", "514", true),
            ("userAccountControl", "528", false),
            ("accountExpires", "0", false),
            ("accountExpires", "9223372036854775807", false),
            ("accountExpires", "116444736010000000", true),
            ("accountExpires", "116444736030000000", false),
            ("nsAccountLock", "TRUE", true),
            ("pwdAccountLockedTime", "000001010000Z", true),
            ("pwdAccountLockedTime", "20260101120000Z", false),
        ] {
            let found = entry(&[(attribute, value)]).is_disabled(2000);
            assert_eq!(found, is_disabled, "{attribute}: {value}");
        }
    }
}
