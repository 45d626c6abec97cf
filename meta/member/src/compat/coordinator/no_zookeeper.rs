//! Replaces [`super::zookeeper`] in a build without the feature `zookeeper`.

use std::time::Duration;

use super::{Coordinator, Entry};

const MISSING: &str =
    "this program was built without ZooKeeper; build it with its default features";

pub(super) async fn read(_: &Coordinator, _product: Option<&str>) -> Result<Vec<Vec<u8>>, String> {
    Err(MISSING.to_owned())
}

/// No node can be created.
pub(super) enum Held {}

impl Held {
    pub(super) async fn make(_: &Coordinator, _: &Entry, _life: Duration) -> Result<Self, String> {
        Err(MISSING.to_owned())
    }

    pub(super) async fn lost(&mut self) -> String {
        match *self {}
    }

    pub(super) async fn remove(self) {
        match self {}
    }
}
