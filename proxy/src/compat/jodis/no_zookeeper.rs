//! Replaces [`super::zookeeper`] in a build without the feature `zookeeper`.

use super::Entry;
use crate::config::ProxyConfig;

/// No node can be created.
pub(super) enum Held {}

impl Held {
    pub(super) async fn make(_config: &ProxyConfig, _entry: &Entry) -> Result<Self, String> {
        Err("this program was built without ZooKeeper; build codis-proxy with its default features"
            .to_owned())
    }

    pub(super) async fn lost(&mut self) -> String {
        match *self {}
    }

    pub(super) async fn remove(self) {
        match self {}
    }
}
