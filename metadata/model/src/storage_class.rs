//! AWS's storage classes, and their order from hot to cold.
//!
//! A class refers to the storage policy of the same name ([`policy_name`]), and `None` is
//! `STANDARD`. AWS's class names are valid without a matching policy, in which case the bucket's
//! policy applies. The order is partial: `STANDARD` is hotter than all others, AWS's classes follow
//! the order of its transitions, and an operator's own class is not comparable with any other.

/// AWS's classes for general purpose buckets other than `STANDARD`, hottest first.
pub const AWS_CLASSES: [&str; 7] = [
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "INTELLIGENT_TIERING",
    "ONEZONE_IA",
    "GLACIER_IR",
    "GLACIER",
    "DEEP_ARCHIVE",
];

/// Returns the name of the policy for a storage class. `VIDEO`, `video` and `Video` give `video`,
/// and `COLD_ARCHIVE` gives `cold-archive`.
pub fn policy_name(class: &str) -> String {
    class.to_ascii_lowercase().replace('_', "-")
}

/// Whether it is one of [`AWS_CLASSES`], in any spelling.
pub fn is_aws_class(class: &str) -> bool {
    aws_rank(class).is_some()
}

/// Whether both are spellings of one class.
pub fn is_same(class: Option<&str>, other: Option<&str>) -> bool {
    class.map(policy_name) == other.map(policy_name)
}

/// Whether `class` is strictly hotter than `other`.
pub fn is_hotter(class: Option<&str>, other: Option<&str>) -> bool {
    match (class, other) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(class), Some(other)) => aws_rank(class)
            .zip(aws_rank(other))
            .is_some_and(|(class, other)| class < other),
    }
}

fn aws_rank(class: &str) -> Option<usize> {
    let class = class.replace('-', "_");
    AWS_CLASSES
        .iter()
        .position(|aws| aws.eq_ignore_ascii_case(&class))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_standard_and_aws_classes_are_ordered() {
        let (infrequent, glacier, own) = (Some("standard-ia"), Some("GLACIER"), Some("VIDEO"));
        for (hotter, colder) in [(None, glacier), (None, own), (infrequent, glacier)] {
            assert!(is_hotter(hotter, colder) && !is_hotter(colder, hotter));
        }
        for (one, other) in [(None, None), (own, glacier), (glacier, Some("Glacier"))] {
            assert!(!is_hotter(one, other) && !is_hotter(other, one));
        }
    }
}
