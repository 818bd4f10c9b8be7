//! Gives the variants of an enum the names that they have in records and in the API.

/// A text that is none of the expected names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown name {0:?}")]
pub struct UnknownName(pub(crate) String);

/// Implements `as_str`, `Display`, `FromStr` and serde's traits from a list of variants and names.
macro_rules! names {
    ($type:ident: $($variant:ident $name:literal),+ $(,)?) => {
        impl $type {
            /// All values.
            pub const ALL: &[$type] = &[$(Self::$variant),+];

            /// The name in records and in the API.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::UnknownName;

            fn from_str(text: &str) -> Result<Self, $crate::UnknownName> {
                match text {
                    $($name => Ok(Self::$variant),)+
                    _ => Err($crate::UnknownName(text.to_owned())),
                }
            }
        }

        unitfile::serde_as_text!($type);
    };
}

pub(crate) use names;
