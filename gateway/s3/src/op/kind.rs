//! The enums of all operations, generated from the list in `operations.rs`.

use crate::operations;

/// Generates the enums from the list in `operations.rs`.
macro_rules! declare {
    (
        store { $(
            $(#[$doc:meta])*
            $run:ident $name:ident($input:ident $(, $body:ident)?) $(-> $output:ident)? {
                method: $method:ident,
                $(answer: $answer:expr,)?
            }
        )* }
        dispatch { $(
            $(#[$other_doc:meta])*
            $other:ident($other_input:ident) {
                answer: $function:ident($($argument:expr)?),
            }
        )* }
    ) => {
        /// The implemented operations, by AWS's names.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum OperationKind {
            $($(#[$doc])* $name,)*
            $($(#[$other_doc])* $other,)*
        }

        impl OperationKind {
            /// All operations.
            pub const ALL: &'static [Self] = &[$(Self::$name,)* $(Self::$other,)*];

            /// Returns AWS's name of the operation, as used in logs and metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                    $(Self::$other => stringify!($other),)*
                }
            }

            /// Looks up an implemented operation by name.
            pub const fn named(name: &str) -> Option<Self> {
                let mut at = 0;
                while at < Self::ALL.len() {
                    if is_same(Self::ALL[at].name(), name) {
                        return Some(Self::ALL[at]);
                    }
                    at += 1;
                }
                None
            }
        }

        /// An operation with its input.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Operation {
            $($(#[$doc])* $name(super::$input),)*
            $($(#[$other_doc])* $other(super::$other_input),)*
        }

        impl Operation {
            /// Returns the kind of the operation.
            pub const fn kind(&self) -> OperationKind {
                match self {
                    $(Self::$name(_) => OperationKind::$name,)*
                    $(Self::$other(_) => OperationKind::$other,)*
                }
            }
        }
    };
}

operations!(declare);

/// Compares two strings, because `==` on strings is not available in a `const fn`.
const fn is_same(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at == one.len() && at == other.len()
}
