//! Removes the tags that no client may set here, such as `aws:cloudformation:stack-name`, from the
//! bucket settings that an import reads from another S3 service.

use holdfast_s3::op::{TagSet, Tagged};
use holdfast_s3::xml::tags::tagging_document;
use holdfast_s3_client::xml;

use crate::remote::Result;

/// Returns the setting's document without such tags, or `None` if nothing is left. Adds a note for
/// each removed tag or rule.
pub(crate) fn leave_out(
    setting: &str,
    document: String,
    notes: &mut Vec<String>,
) -> Result<Option<String>> {
    match setting {
        "tagging" => filter_bucket_tags(document, notes),
        "lifecycle" => filter_lifecycle_rules(&document, notes),
        _ => Ok(Some(document)),
    }
}

fn is_refused(tag: &(String, String)) -> bool {
    TagSet::new([tag.clone()], Tagged::Bucket).is_err()
}

fn filter_bucket_tags(document: String, notes: &mut Vec<String>) -> Result<Option<String>> {
    let tags = xml::tags(&document)?.into_iter();
    let (refused, kept): (Vec<_>, Vec<_>) = tags.partition(is_refused);
    if refused.is_empty() {
        return Ok(Some(document));
    }
    for (key, _) in refused {
        notes.push(format!("the bucket's tag {key:?} is left out: {REASON}"));
    }
    Ok((!kept.is_empty()).then(|| tagging_document(&TagSet::unchecked(kept))))
}

/// Leaves out each rule that filters by such a tag. Dropping only the tag would make the rule
/// delete more objects.
fn filter_lifecycle_rules(document: &str, notes: &mut Vec<String>) -> Result<Option<String>> {
    let mut kept = String::new();
    for piece in document.split_inclusive("</Rule>") {
        let (before, rule) = piece.split_at(piece.find("<Rule>").unwrap_or(piece.len()));
        kept += before;
        let tags = xml::tags(&format!("<Tagging>{rule}</Tagging>"))?;
        match tags.into_iter().find(is_refused) {
            Some((key, _)) => notes.push(format!(
                "the lifecycle rule for the tag {key:?} is left out: {REASON}"
            )),
            None => kept += rule,
        }
    }
    Ok(Some(kept).filter(|it| it.contains("<Rule>")))
}

const REASON: &str =
    "the tag begins with aws:, is too long, or has a character that S3 does not allow";

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "<Tag><Key>team</Key><Value>web</Value></Tag>";
    const RESERVED: &str = "<Tag><Key>aws:cloudformation:stack-name</Key><Value>s</Value></Tag>";

    #[test]
    fn a_bucket_keeps_its_other_tags() {
        let mut notes = Vec::new();
        let mut filter_tags = |tags: &str| {
            let document = format!("<Tagging><TagSet>{tags}</TagSet></Tagging>");
            leave_out("tagging", document, &mut notes).unwrap()
        };
        let kept = filter_tags(&format!("{RESERVED}{VALID}")).unwrap();
        assert_eq!(xml::tags(&kept).unwrap(), [("team".into(), "web".into())]);
        assert_eq!(filter_tags(RESERVED), None);
        assert!(notes.len() == 2 && notes[0].contains("aws:cloudformation:stack-name"));
    }

    #[test]
    fn a_lifecycle_rule_with_a_reserved_tag_is_dropped_entirely() {
        let rule = |tag: &str| format!("<Rule><Filter>{tag}</Filter></Rule>");
        let mut notes = Vec::new();
        let mut filter_rules =
            |rules: String| leave_out("lifecycle", format!("<A>{rules}</A>"), &mut notes);
        let kept = filter_rules(rule(RESERVED) + &rule(VALID)).unwrap();
        assert_eq!(kept, Some(format!("<A>{}</A>", rule(VALID))));
        assert_eq!(filter_rules(rule(RESERVED)).unwrap(), None);
        assert_eq!(notes.len(), 2);
    }
}
