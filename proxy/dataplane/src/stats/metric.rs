//! Metrics, each declared in one row. The field that is counted, the family in `/metrics`, the line
//! in INFO and the sum over shards all follow from it.

use codis_service::exposition::Kind;

/// One metric of a `T`.
#[derive(Debug)]
pub struct Metric<T> {
    /// The name of its family in `/metrics`.
    pub family: &'static str,
    /// The type of that family.
    pub kind: Kind,
    /// What it counts.
    pub help: &'static str,
    /// Its key in section Proxy of INFO; `None` if that section does not show it.
    pub info: Option<&'static str>,
    /// Reads it from a `T`. Times are in seconds.
    pub value: fn(&T) -> f64,
}

/// The value of a field as operators see it: a time in microseconds, whose name ends in `_us`, is
/// shown in seconds.
pub(super) fn shown(field: &str, value: u64) -> f64 {
    if field.ends_with("_us") { value as f64 / 1e6 } else { value as f64 }
}

/// Generates a struct of numbers, their `METRICS` and `merge` from rows of the form
///
/// ```text
/// /// What it counts.
/// Counter field: "family_total", INFO "key";
/// ```
///
/// The INFO key is optional. After the struct, `with field: Type;` adds a field of a type that has
/// a `merge` too.
macro_rules! metrics {
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $(
                #[doc = $help:literal]
                $kind:ident $field:ident: $family:literal $(, INFO $info:literal)?;
            )+
        }
        $( $(#[doc = $about:literal])+ with $more:ident: $type:ty; )?
    ) => {
        $(#[$meta])*
        pub struct $name {
            $( #[doc = $help] pub $field: u64, )+
            $( $(#[doc = $about])+ pub $more: $type, )?
        }

        impl $name {
            /// Every metric, in the order of `/metrics`.
            pub const METRICS: &'static [$crate::stats::Metric<Self>] = &[ $(
                $crate::stats::Metric {
                    family: $family,
                    kind: $crate::stats::Kind::$kind,
                    help: $help.trim_ascii_start(),
                    info: [$(Some($info),)? None][0],
                    value: |all| $crate::stats::metric::shown(stringify!($field), all.$field),
                },
            )+ ];

            /// Adds the numbers of another one to these.
            pub fn merge(&mut self, other: &Self) {
                $( self.$field += other.$field; )+
                $( self.$more.merge(&other.$more); )?
            }
        }
    };
}
pub(super) use metrics;
