//! The rows of a settings table, and the macro that generates the struct, its defaults and the
//! table from one list.

use super::value::Setting;
use std::fmt;

/// When a new value of a setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// At once, while the program runs.
    Live,
    /// After a restart of the program.
    Restart,
    /// Never: a key of Codis that has no meaning here. The reason completes the sentence
    /// "`key` is ignored: ...".
    Ignored(&'static str),
}

/// What a setting gives to somebody who can change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// No access to anything. Only these are open to applications.
    Tuning,
    /// It decides who may do or see something.
    Guard,
    /// It names a file or an address.
    Location,
    /// It holds a secret.
    Secret,
}

/// The result of reloading the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Renewed {
    /// The keys whose values have changed.
    pub changed: Vec<&'static str>,
    /// The keys and sections whose new values need a restart.
    pub fixed: Vec<&'static str>,
}

/// One setting: a row of the table. The file, its default text, CONFIG and the JSON page are all
/// based on the table.
#[derive(Debug)]
pub struct Key {
    /// The key, as the file writes it.
    pub name: &'static str,
    /// What it means, one string per line.
    pub doc: &'static [&'static str],
    /// When a new value takes effect.
    pub change: Change,
    /// Who may change it.
    pub class: Class,
    /// The values that it may have, in words. `None` if its type is the only limit.
    pub limits: fn() -> Option<String>,
}

impl Key {
    /// Whether the key is one of Codis's that have no effect here.
    #[must_use]
    pub fn is_ignored(&self) -> bool {
        matches!(self.change, Change::Ignored(_))
    }
}

/// A section of the file: `[name]`.
#[derive(Debug)]
pub struct Section {
    /// The name in the brackets.
    pub name: &'static str,
    /// What it is for, one string per line.
    pub doc: &'static [&'static str],
}

/// Settings that can be found by their keys.
pub trait Table {
    /// Every key outside of sections with its setting, in the order of the file.
    fn rows(&self) -> Vec<(&'static Key, &dyn Setting)>;

    /// Every value outside of sections that exceeds the limits in the table, in the order of the
    /// file.
    fn out_of_range(&self) -> Vec<Fault> {
        Vec::new()
    }

    /// The setting of a key outside of sections.
    fn setting_mut(&mut self, name: &str) -> Option<&mut dyn Setting>;

    /// The sections. A section cannot contain further sections.
    fn sections(&self) -> Vec<(&'static Section, &dyn Configuration)> {
        Vec::new()
    }

    /// The section with this name.
    fn section_mut(&mut self, _name: &str) -> Option<&mut dyn Configuration> {
        None
    }
}

/// A table that can check for invalid values and combinations.
pub trait Configuration: Table {
    /// Every invalid value outside of sections, in the order of the file.
    fn check(&self) -> Vec<Fault>;

    /// The keys whose values are addresses. A file may spell these in every way that
    /// [`address::list`](crate::address::list) accepts.
    fn address_keys(&self) -> &'static [&'static str] {
        &[]
    }

    /// The line for the log, if an earlier release has written this key or value, which is skipped.
    fn skip_note(&self, _key: &str, _value: &str) -> Option<String> {
        None
    }
}

/// An invalid value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The key. If two settings conflict, also the other key. Never empty.
    pub keys: Vec<&'static str>,
    /// What is wrong, as the end of "`key`: ...".
    pub what: String,
}

impl Fault {
    /// An invalid value of a single key.
    #[must_use]
    pub fn new(key: &'static str, what: impl Into<String>) -> Self {
        Self { keys: vec![key], what: what.into() }
    }
}

/// "`key`: what is wrong".
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.keys[0], self.what)
    }
}

/// The setting with this key, and its row. Use `section.key` for a setting in a section.
#[must_use]
pub fn find<'a>(config: &'a dyn Table, name: &str) -> Option<(&'static Key, &'a dyn Setting)> {
    let Some((section, name)) = name.split_once('.') else {
        return config.rows().into_iter().find(|(key, _)| key.name == name);
    };
    let (_, inside) = config.sections().into_iter().find(|(named, _)| named.name == section)?;
    inside.rows().into_iter().find(|(key, _)| key.name == name)
}

/// Generates the struct of all settings, its `Default`, the table of [`Key`]s and the struct's
/// `Table` from one list of `/// doc` and `(when, class) key: Type = default, in LIMITS;`. The
/// limits are optional, such as `1..=100`; see [`Limits`](crate::config::Limits). Then follow the
/// sections, as `/// doc` and `name: Type;`. Each section is a `Configuration` with a
/// `Default`.
#[macro_export]
macro_rules! settings {
    (
        $(#[$meta:meta])*
        pub struct $config:ident / $table:ident {
            $(
                $(#[doc = $doc:literal])+
                ($change:ident $(($why:expr))?, $class:ident)
                $name:ident: $type:ty = $default:expr $(, in $limits:expr)?;
            )+
        }
        sections {
            $( $(#[doc = $about:literal])+ $section:ident: $inside:ty; )*
        }
    ) => {
        $(#[$meta])*
        pub struct $config {
            $( $(#[doc = $doc])+ pub $name: $type, )+
            $( $(#[doc = $about])+ pub $section: $inside, )*
        }

        impl Default for $config {
            fn default() -> Self {
                Self {
                    $( $name: $default, )+
                    $( $section: <$inside>::default(), )*
                }
            }
        }

        impl $config {
            /// Copies each setting of `from` that can change while the program runs. Returns the
            /// keys that have changed, and those that differ but need a restart.
            pub fn renew(&mut self, from: &Self) -> $crate::config::Renewed {
                let mut renewed = $crate::config::Renewed::default();
                $( if self.$name != from.$name {
                    match $crate::config::Change::$change $(($why))? {
                        $crate::config::Change::Live => {
                            self.$name.clone_from(&from.$name);
                            renewed.changed.push(stringify!($name));
                        }
                        $crate::config::Change::Restart => renewed.fixed.push(stringify!($name)),
                        $crate::config::Change::Ignored(_) => {}
                    }
                } )+
                $( if self.$section != from.$section {
                    renewed.fixed.push(stringify!($section));
                } )*
                renewed
            }
        }

        /// Every key outside of sections, in the order of the file.
        pub static $table: &[$crate::config::Key] = &[ $( $crate::config::Key {
            name: stringify!($name),
            doc: &[$($doc),+],
            change: $crate::config::Change::$change $(($why))?,
            class: $crate::config::Class::$class,
            limits: || None $( .or(Some($crate::config::Limits::<$type>::range(&$limits))) )?,
        }, )+ ];

        impl $crate::config::Table for $config {
            fn rows(&self) -> Vec<(&'static $crate::config::Key, &dyn $crate::config::Setting)> {
                let settings: Vec<&dyn $crate::config::Setting> = vec![ $( &self.$name, )+ ];
                $table.iter().zip(settings).collect()
            }

            fn out_of_range(&self) -> Vec<$crate::config::Fault> {
                let mut found = Vec::new();
                $( $( if let Some(what) = $crate::config::Limits::refusal(&$limits, &self.$name) {
                    found.push($crate::config::Fault::new(stringify!($name), what));
                } )? )+
                found
            }

            fn setting_mut(&mut self, name: &str) -> Option<&mut dyn $crate::config::Setting> {
                match name {
                    $( stringify!($name) => Some(&mut self.$name), )+
                    _ => None,
                }
            }

            fn sections(
                &self,
            ) -> Vec<(&'static $crate::config::Section, &dyn $crate::config::Configuration)> {
                vec![ $( (
                    &$crate::config::Section { name: stringify!($section), doc: &[$($about),+] },
                    &self.$section as &dyn $crate::config::Configuration,
                ), )* ]
            }

            fn section_mut(
                &mut self,
                name: &str,
            ) -> Option<&mut dyn $crate::config::Configuration> {
                match name {
                    $( stringify!($section) => Some(&mut self.$section), )*
                    _ => None,
                }
            }
        }
    };
}
