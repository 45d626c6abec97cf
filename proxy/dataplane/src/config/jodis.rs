//! The kinds of services that a proxy can register in.

/// The service that the proxy registers in, for Codis's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum JodisName {
    /// ZooKeeper.
    #[default]
    Zookeeper,
    /// etcd, through its v3 API.
    Etcd,
}

codis_service::choices! {
    // The key is empty in a Codis file that registers nowhere.
    JodisName { Zookeeper = "zookeeper" | "zk" | "", Etcd = "etcd" }
    needs: "\"zookeeper\" or \"etcd\"",
    unknown: |text| format!("{text:?} is neither \"zookeeper\" nor \"etcd\""),
}
