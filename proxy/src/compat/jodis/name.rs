//! The kinds of services that a proxy can register in.

use codis_service::config::{Setting, Written, take_text};
use std::fmt;
use std::str::FromStr;

/// The service that the proxy registers in, for Codis's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JodisName {
    /// ZooKeeper.
    #[default]
    Zookeeper,
    /// etcd, through its v3 API.
    Etcd,
}

impl Setting for JodisName {
    fn take(&mut self, given: &Written) -> Result<(), String> {
        take_text(self, given, "\"zookeeper\" or \"etcd\"", false)
    }

    fn written(&self) -> Written {
        Written::Text(self.to_string())
    }
}

impl fmt::Display for JodisName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Zookeeper => "zookeeper",
            Self::Etcd => "etcd",
        })
    }
}

impl FromStr for JodisName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            // The key is empty in a Codis file that registers nowhere.
            "" | "zookeeper" | "zk" => Ok(Self::Zookeeper),
            "etcd" => Ok(Self::Etcd),
            _ => Err(format!("{text:?} is neither \"zookeeper\" nor \"etcd\"")),
        }
    }
}
