//! Settings whose value is one of a few words.

/// Makes an enum a [`Setting`](super::Setting), with `Display` and `FromStr`.
///
/// Each variant has the word that is written for it, and may have others that are accepted too.
/// `needs` describes the words, for the error about a value that is no text. `unknown` makes the
/// error about any other word.
#[macro_export]
macro_rules! choices {
    (
        $type:ty { $($variant:ident = $word:literal $(| $alias:literal)*),+ }
        needs: $needs:literal,
        unknown: $unknown:expr,
    ) => {
        impl $crate::config::Setting for $type {
            fn take(
                &mut self,
                given: &$crate::config::Written,
            ) -> Result<(), $crate::config::SettingError> {
                $crate::config::take_text(self, given, $needs, false)
            }

            fn written(&self) -> $crate::config::Written {
                $crate::config::Written::Text(self.to_string())
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $word,)+
                })
            }
        }

        impl std::str::FromStr for $type {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($word $(| $alias)* => Ok(Self::$variant),)+
                    _ => Err($unknown(text)),
                }
            }
        }
    };
}
