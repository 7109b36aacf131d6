//! Documents of object lock: a bucket's configuration, a version's retention and legal hold.

use holdfast_model::timestamp::Timestamp;

use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::{ErrorCode, S3Error};
use crate::op::{
    DefaultRetention, LegalHold, ObjectLockConfiguration, Retention, RetentionMode, RetentionPeriod,
};

const MODES: &str = "GOVERNANCE or COMPLIANCE";

/// Reads an ObjectLockConfiguration.
///
/// # Errors
/// `MalformedXML`; `InvalidRetentionPeriod`.
pub fn object_lock_configuration(body: &[u8]) -> Result<ObjectLockConfiguration, S3Error> {
    let mut root = Element::parse(body, "ObjectLockConfiguration")?;
    let enabled = root.require_text("ObjectLockEnabled")?;
    let rule = root.take("Rule")?;
    root.finish()?;
    if enabled != "Enabled" {
        return Err(root.invalid_value("ObjectLockEnabled", &enabled, "Enabled"));
    }
    Ok(ObjectLockConfiguration {
        default: rule.map(default_retention).transpose()?,
    })
}

fn default_retention(mut rule: Element) -> Result<DefaultRetention, S3Error> {
    let mut retention = rule.require("DefaultRetention")?;
    rule.finish()?;
    let mode = retention.require_parsed("Mode", MODES, RetentionMode::from_name)?;
    let days = retention.take_parsed("Days", "a whole number", |text| text.parse().ok())?;
    let years = retention.take_parsed("Years", "a whole number", |text| text.parse().ok())?;
    retention.finish()?;
    let period = match (days, years) {
        (Some(days), None) => {
            RetentionPeriod::Days(period("Days", days, RetentionPeriod::MAX_DAYS)?)
        }
        (None, Some(years)) => {
            RetentionPeriod::Years(period("Years", years, RetentionPeriod::MAX_YEARS)?)
        }
        _ => return Err(retention.invalid("must have either Days or Years")),
    };
    Ok(DefaultRetention { mode, period })
}

/// Validates that a retention period is from 1 to `max`.
fn period(element: &'static str, number: i64, max: u32) -> Result<u32, S3Error> {
    u32::try_from(number)
        .ok()
        .filter(|number| (1..=max).contains(number))
        .ok_or_else(|| {
            let message = format!("The retention {element} must be a positive integer up to {max}");
            S3Error::message(ErrorCode::InvalidRetentionPeriod, message)
                .with(element, number.to_string())
        })
}

/// The response of GetObjectLockConfiguration.
pub fn object_lock_document(configuration: &ObjectLockConfiguration) -> String {
    XmlWriter::document("ObjectLockConfiguration", |xml| {
        xml.leaf("ObjectLockEnabled", "Enabled");
        let Some(default) = &configuration.default else {
            return;
        };
        xml.element("Rule", |xml| {
            xml.element("DefaultRetention", |xml| {
                xml.leaf("Mode", default.mode.as_str());
                match default.period {
                    RetentionPeriod::Days(days) => xml.leaf("Days", &days.to_string()),
                    RetentionPeriod::Years(years) => xml.leaf("Years", &years.to_string()),
                }
            });
        });
    })
}

/// Reads a Retention. An empty one removes the version's retention.
///
/// # Errors
/// `MalformedXML`.
pub fn retention(body: &[u8]) -> Result<Option<Retention>, S3Error> {
    let mut root = Element::parse(body, "Retention")?;
    let mode = root.take_parsed("Mode", MODES, RetentionMode::from_name)?;
    let expected = "a time such as 2030-01-01T00:00:00Z";
    let until = root.take_parsed("RetainUntilDate", expected, Timestamp::from_iso8601)?;
    root.finish()?;
    match (mode, until) {
        (None, None) => Ok(None),
        (Some(mode), Some(until)) => Ok(Some(Retention { mode, until })),
        (None, Some(_)) => Err(root.missing("Mode")),
        (Some(_), None) => Err(root.missing("RetainUntilDate")),
    }
}

/// The response of GetObjectRetention.
pub fn retention_document(retention: &Retention) -> String {
    XmlWriter::document("Retention", |xml| {
        xml.leaf("Mode", retention.mode.as_str());
        xml.leaf("RetainUntilDate", &retention.until.iso8601_exact());
    })
}

/// Reads a LegalHold.
///
/// # Errors
/// `MalformedXML`.
pub fn legal_hold(body: &[u8]) -> Result<LegalHold, S3Error> {
    let mut root = Element::parse(body, "LegalHold")?;
    let status = root.require_parsed("Status", "ON or OFF", LegalHold::from_name)?;
    root.finish()?;
    Ok(status)
}

/// The response of GetObjectLegalHold.
pub fn legal_hold_document(hold: LegalHold) -> String {
    XmlWriter::document("LegalHold", |xml| xml.leaf("Status", hold.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn default(mode: RetentionMode, period: RetentionPeriod) -> ObjectLockConfiguration {
        ObjectLockConfiguration {
            default: Some(DefaultRetention { mode, period }),
        }
    }

    #[test]
    fn documents_round_trip() {
        for configuration in [
            ObjectLockConfiguration { default: None },
            default(RetentionMode::Governance, RetentionPeriod::Days(36_500)),
            default(RetentionMode::Compliance, RetentionPeriod::Years(100)),
        ] {
            let document = object_lock_document(&configuration);
            let read = object_lock_configuration(document.as_bytes()).unwrap();
            assert_eq!(read, configuration, "{document}");
        }
        let until = Timestamp::from_ms(1_893_456_000_007);
        for mode in [RetentionMode::Governance, RetentionMode::Compliance] {
            let kept = Retention { mode, until };
            let document = retention_document(&kept);
            assert!(document.contains("<RetainUntilDate>2030-01-01T00:00:00.007Z<"));
            assert_eq!(retention(document.as_bytes()).unwrap(), Some(kept));
        }
        for hold in [LegalHold::On, LegalHold::Off] {
            let document = legal_hold_document(hold);
            assert_eq!(legal_hold(document.as_bytes()).unwrap(), hold);
        }
        assert_eq!(retention(b"<Retention/>").unwrap(), None);
    }

    #[test]
    fn invalid_documents_get_the_right_error_code() {
        let configured = |rule: &str| {
            let document = format!(
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                 <Rule><DefaultRetention>{rule}</DefaultRetention></Rule>\
                 </ObjectLockConfiguration>"
            );
            object_lock_configuration(document.as_bytes()).map_err(|error| error.code())
        };
        let mode = "<Mode>GOVERNANCE</Mode>";
        assert!(configured(&format!("{mode}<Days>1</Days>")).is_ok());
        for (rule, code) in [
            ("<Days>0</Days>", ErrorCode::InvalidRetentionPeriod),
            ("<Days>-1</Days>", ErrorCode::InvalidRetentionPeriod),
            ("<Days>36501</Days>", ErrorCode::InvalidRetentionPeriod),
            ("<Years>101</Years>", ErrorCode::InvalidRetentionPeriod),
            ("<Years>0</Years>", ErrorCode::InvalidRetentionPeriod),
            ("<Days>x</Days>", ErrorCode::MalformedXML),
            ("<Days>1</Days><Years>1</Years>", ErrorCode::MalformedXML),
            ("", ErrorCode::MalformedXML),
        ] {
            assert_eq!(configured(&format!("{mode}{rule}")), Err(code), "{rule}");
        }
        for rule in [
            "<Days>1</Days>",
            "<Mode>governance</Mode><Days>1</Days>",
            "<Mode>X</Mode><Days>1</Days>",
        ] {
            assert_eq!(configured(rule), Err(ErrorCode::MalformedXML), "{rule}");
        }
        for document in [
            "<ObjectLockConfiguration/>",
            "<ObjectLockConfiguration><ObjectLockEnabled>Disabled</ObjectLockEnabled>\
             </ObjectLockConfiguration>",
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule/>\
             </ObjectLockConfiguration>",
        ] {
            let error = object_lock_configuration(document.as_bytes()).unwrap_err();
            assert_eq!(error.code(), ErrorCode::MalformedXML, "{document}");
        }
        for document in [
            "<Retention><Mode>GOVERNANCE</Mode></Retention>",
            "<Retention><RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate></Retention>",
            "<Retention><Mode>X</Mode><RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate>\
             </Retention>",
            "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>soon</RetainUntilDate></Retention>",
        ] {
            let error = retention(document.as_bytes()).unwrap_err();
            assert_eq!(error.code(), ErrorCode::MalformedXML, "{document}");
        }
        for document in ["<LegalHold/>", "<LegalHold><Status>on</Status></LegalHold>"] {
            let error = legal_hold(document.as_bytes()).unwrap_err();
            assert_eq!(error.code(), ErrorCode::MalformedXML, "{document}");
        }
    }
}
