//! The result of testing a statement, or a part of one, against a request.

/// A boolean that may be undetermined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Truth {
    No,
    Yes,
    /// The test can't be evaluated.
    Unknown,
    /// The test can be evaluated once the object has been read.
    NeedsObject,
}

impl Truth {
    /// Logical OR. An undetermined operand makes the result undetermined, unless another is `Yes`.
    pub(crate) fn any(operands: impl IntoIterator<Item = Self>) -> Self {
        let mut result = Self::No;
        for truth in operands {
            match truth {
                Self::Yes => return Self::Yes,
                Self::NeedsObject => result = truth,
                Self::Unknown if result == Self::No => result = truth,
                Self::Unknown | Self::No => {}
            }
        }
        result
    }

    /// Logical AND. An undetermined operand makes the result undetermined, unless another is `No`.
    pub(crate) fn all(all: impl IntoIterator<Item = Self>) -> Self {
        !Self::any(all.into_iter().map(|truth| !truth))
    }
}

impl std::ops::Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Yes => Self::No,
            undetermined => undetermined,
        }
    }
}

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::Yes } else { Self::No }
    }
}
