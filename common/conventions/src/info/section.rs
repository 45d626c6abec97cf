//! Declares a type whose fields a server reports by name.

/// The value of a field of INFO, or of a setting.
pub trait Field: Sized {
    /// `None` if the text is no such value. Servers write -1 for a number that they do not know.
    fn parse(text: &str) -> Option<Self>;
}

impl Field for String {
    fn parse(text: &str) -> Option<Self> {
        (!text.is_empty()).then(|| text.to_owned())
    }
}

impl Field for u64 {
    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

impl Field for u16 {
    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

impl Field for bool {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "1" | "yes" | "up" | "ok" => Some(true),
            "0" | "no" | "down" | "err" => Some(false),
            _ => None,
        }
    }
}

/// Declares a struct with an optional [`Field`] for each name, and its method `take`. The fields
/// after `;` are filled by hand.
#[macro_export]
macro_rules! section {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$about:meta])* $field:ident: $type:ty = $($key:literal)|+),*
        $(; $($(#[$about_more:meta])* $more:ident: $more_type:ty),+)? $(,)?
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[doc = concat!("`", $key, "`.")])+ $(#[$about])* pub $field: Option<$type>,)*
            $($($(#[$about_more])* pub $more: $more_type,)+)?
        }

        impl $name {
            /// Stores the value, if the name is that of one of its fields.
            pub(crate) fn take(&mut self, name: &str, value: &str) {
                match name {
                    $($($key)|+ => self.$field = $crate::info::Field::parse(value),)*
                    _ => {}
                }
            }
        }
    };
}
