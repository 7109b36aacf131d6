//! A JSON tree that keeps repeated keys.
//!
//! `serde_json::Value` keeps only the last of them, which could silently drop a Deny or a condition.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::PolicyError;

pub(super) enum Json {
    Null,
    /// A string, or the text of a number or a boolean.
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    pub(super) fn parse(text: &str) -> Result<Self, PolicyError> {
        serde_json::from_str(text).map_err(|error| {
            let message = error.to_string();
            let cause = message.split(" at line ").next().unwrap_or_default();
            PolicyError::malformed(
                &format!("line {}, column {}", error.line(), error.column()),
                format!("invalid JSON: {cause}"),
            )
        })
    }

    pub(super) fn text(&self, place: &str) -> Result<&str, PolicyError> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(PolicyError::malformed(place, "expected a string")),
        }
    }

    /// Returns the items of a list, or else the value itself.
    pub(super) fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            single => std::slice::from_ref(single),
        }
    }

    /// Returns the members of an object. Fails if a key is repeated.
    pub(super) fn members(&self, place: &str) -> Result<&[(String, Self)], PolicyError> {
        let Self::Object(members) = self else {
            return Err(PolicyError::malformed(place, "expected a JSON object"));
        };
        let mut seen = BTreeSet::new();
        match members.iter().find(|(key, _)| !seen.insert(key)) {
            None => Ok(members),
            Some((key, _)) => Err(PolicyError::malformed(
                place,
                format!("`{key}` appears twice; merge the two"),
            )),
        }
    }

    /// Returns the values of an object's members in the order of `names`. Fails if it has other
    /// members.
    pub(super) fn fields<const N: usize>(
        &self,
        place: &str,
        names: [&str; N],
    ) -> Result<[Option<&Self>; N], PolicyError> {
        let mut fields = [None; N];
        for (key, value) in self.members(place)? {
            let index = names.iter().position(|name| name == key).ok_or_else(|| {
                let cause = format!("unknown element `{key}`; use {}", names.join(", "));
                PolicyError::malformed(place, cause)
            })?;
            fields[index] = Some(value);
        }
        Ok(fields)
    }

    /// Converts one string, or each string of a list that is not empty.
    pub(super) fn each_text<T>(
        &self,
        place: &str,
        convert: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, PolicyError> {
        let convert_item = |item: &Self, place: &str| {
            convert(item.text(place)?).map_err(|cause| PolicyError::malformed(place, cause))
        };
        match self {
            Self::List(items) if items.is_empty() => Err(PolicyError::malformed(
                place,
                "the list is empty; give at least one value",
            )),
            Self::List(items) => (items.iter().enumerate())
                .map(|(index, item)| convert_item(item, &format!("{place}[{index}]")))
                .collect(),
            _ => Ok(vec![convert_item(self, place)?]),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

macro_rules! visit_as_text {
    ($($method:ident($type:ty)),+) => {$(
        fn $method<E>(self, value: $type) -> Result<Json, E> {
            Ok(Json::Text(value.to_string()))
        }
    )+};
}

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    visit_as_text! { visit_str(&str), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64) }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Json, A::Error> {
        let items = std::iter::from_fn(|| list.next_element().transpose());
        items.collect::<Result<_, _>>().map(Json::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let members = std::iter::from_fn(|| map.next_entry().transpose());
        members.collect::<Result<_, _>>().map(Json::Object)
    }
}
