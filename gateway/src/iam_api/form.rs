//! The parameters of a request in AWS's Query API, the protocol of IAM and STS. They are a
//! URL-encoded form, with lists as `Name.member.N`.
//!
//! A repeated name is refused, so that no two readers can disagree about its value.

use std::collections::BTreeMap;

use holdfast_iam::{IamError, Result};
use percent_encoding::percent_decode;

/// Maximum number of parameters in a request. Fifty tags need 100 parameters, and no call needs
/// many more.
const MAX_PARAMETERS: usize = 256;

/// The decoded parameters of one request.
#[derive(Debug, Default)]
pub struct Form(BTreeMap<String, String>);

impl Form {
    /// Reads the parameters of the query string and of the body.
    ///
    /// # Errors
    /// `ValidationError` for too many or repeated parameters, and for text that is not UTF-8.
    pub fn parse(query: &str, body: &[u8]) -> Result<Self> {
        let sources = [query.as_bytes(), body];
        let pairs = sources
            .iter()
            .flat_map(|text| text.split(|byte| *byte == b'&'));
        let mut parameters = BTreeMap::new();
        for pair in pairs.filter(|pair| !pair.is_empty()) {
            if parameters.len() == MAX_PARAMETERS {
                return Err(invalid(format!(
                    "A request has at most {MAX_PARAMETERS} parameters."
                )));
            }
            let mut halves = pair.splitn(2, |byte| *byte == b'=');
            let name = decode(halves.next().unwrap_or_default())?;
            let value = decode(halves.next().unwrap_or_default())?;
            if parameters.contains_key(&name) {
                return Err(invalid(format!(
                    "The parameter {name:.64} is given more than once."
                )));
            }
            parameters.insert(name, value);
        }
        Ok(Self(parameters))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the call's own parameters, without those of the protocol.
    pub(super) fn arguments(&self) -> impl Iterator<Item = (&String, &String)> {
        let is_protocol =
            |name: &str| matches!(name, "Action" | "Version") || name.starts_with("X-Amz-");
        self.0.iter().filter(move |(name, _)| !is_protocol(name))
    }

    pub(super) fn required(&self, name: &str) -> Result<&str> {
        self.get(name)
            .ok_or_else(|| invalid(format!("The parameter {name} is required.")))
    }

    /// Reads a boolean parameter, which defaults to false.
    pub(super) fn flag(&self, name: &str) -> Result<bool> {
        match self.get(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(invalid(format!("{name} must be true or false."))),
        }
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u32>> {
        let number = self.get(name).map(str::parse).transpose();
        number.map_err(|_| invalid(format!("{name} must be a positive whole number.")))
    }

    /// Returns the values of `name.member.1`, `name.member.2` and so on.
    pub(super) fn list(&self, name: &str) -> Result<Vec<String>> {
        let member = |index| {
            self.required(&format!("{name}.member.{index}"))
                .map(str::to_owned)
        };
        (1..=self.count_members(name)).map(member).collect()
    }

    /// Returns the values of `PolicyArns.member.N.arn`.
    pub(super) fn policy_arns(&self) -> Result<Vec<String>> {
        let member = |index| {
            self.required(&format!("PolicyArns.member.{index}.arn"))
                .map(str::to_owned)
        };
        (1..=self.count_members("PolicyArns")).map(member).collect()
    }

    /// Whether there is a value or a list of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|it| !it.is_empty()) || self.count_members(name) > 0
    }

    /// Returns the pairs of `Tags.member.N.Key` and `Tags.member.N.Value`.
    pub(super) fn tags(&self) -> Result<Vec<(String, String)>> {
        let field = |index, field| {
            self.required(&format!("Tags.member.{index}.{field}"))
                .map(str::to_owned)
        };
        (1..=self.count_members("Tags").div_ceil(2))
            .map(|index| Ok((field(index, "Key")?, field(index, "Value")?)))
            .collect()
    }

    /// Counts a list's parameters. Counting first makes a gap in the numbering an error instead of
    /// the end of the list.
    fn count_members(&self, name: &str) -> usize {
        let prefix = format!("{name}.member.");
        self.0.keys().filter(|key| key.starts_with(&prefix)).count()
    }
}

fn decode(encoded: &[u8]) -> Result<String> {
    let spaced: Vec<u8> = encoded
        .iter()
        .map(|&byte| if byte == b'+' { b' ' } else { byte })
        .collect();
    match String::from_utf8(percent_decode(&spaced).collect()) {
        // PostgreSQL can't store or compare text with a NUL in it.
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err(invalid(
            "Parameters must be URL-encoded UTF-8 without NUL.".to_owned(),
        )),
    }
}

const fn invalid(message: String) -> IamError {
    IamError::Validation(message)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    #[test]
    fn lists_are_read_in_order_and_gaps_are_refused() {
        let body = b"Tags.member.2.Key=b&Tags.member.2.Value=&Tags.member.1.Key=a+a&Tags.member.1.Value=%2B";
        let form = Form::parse("Action=TagUser", body).unwrap();
        assert_eq!(form.get("Action"), Some("TagUser"));
        assert_eq!(
            form.tags().unwrap(),
            [("a a".into(), "+".into()), ("b".into(), String::new())]
        );
        let gap = Form::parse("", b"TagKeys.member.1=a&TagKeys.member.3=c").unwrap();
        assert!(gap.list("TagKeys").is_err());
    }

    #[test]
    fn ambiguous_and_oversized_forms_are_refused() {
        let many: Vec<String> = (0..=MAX_PARAMETERS).map(|n| format!("p{n}=1")).collect();
        for body in ["Action=DeleteUser", "a=%ff", "a=%00", &many.join("&")] {
            let error = Form::parse("Action=GetUser", body.as_bytes()).unwrap_err();
            assert_eq!(error.code(), "ValidationError", "{body}");
        }
    }

    proptest! {
        #[test]
        fn no_input_panics(
            query in r"((Tags|TagKeys)\.member\.[0-9]{1,3}(\.Key|\.Value)?|MaxItems|[=&%+é0-9a-f]){0,24}",
            body in any::<Vec<u8>>(),
        ) {
            for form in [Form::parse(&query, &body), Form::parse(&query, b"")].into_iter().flatten() {
                let _ = (form.tags(), form.list("TagKeys"), form.number("MaxItems"), form.flag("MaxItems"));
            }
        }

        #[test]
        fn encoded_text_reads_back(name in r"[^\x00]{1,20}", value in r"[^\x00]{0,40}") {
            let body = form_urlencoded::Serializer::new(String::new()).append_pair(&name, &value).finish();
            let form = Form::parse("", body.as_bytes()).unwrap();
            prop_assert_eq!(form.get(&name), Some(value.as_str()));
        }
    }
}
