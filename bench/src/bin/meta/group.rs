//! A metadata group with real members, and real servers and proxies if needed.

use codis_bench::Programs;
use codis_proto::admin::v1 as pb;
use codis_proto::admin::v1::admin_client::AdminClient;
use codis_testbed::{Admin, Cluster, Member, Redis};
use std::time::Duration;
use tonic::transport::Channel;

/// The product of all processes.
pub(crate) const PRODUCT: &str = "test";

/// An operator's connection to a member.
pub(crate) type Client = AdminClient<Channel>;

/// Members on free ports, and a server that is the master of group 1.
pub(crate) struct Group {
    cluster: Cluster,
    leader: usize,
    master: Redis,
}

/// The resources used by a process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Used {
    pub(crate) resident_bytes: u64,
    pub(crate) cpu_ns: u64,
}

impl Group {
    /// Starts the members, and waits for a leader.
    pub(crate) async fn empty(programs: &Programs, count: usize) -> Self {
        let mut group =
            Self { cluster: programs.cluster(count), leader: 0, master: Redis::start() };
        group.until_led().await;
        group
    }

    /// The same, and creates group 1.
    pub(crate) async fn start(programs: &Programs, count: usize) -> Self {
        let group = Self::empty(programs, count).await;
        group.cluster.add_group(1, &[group.master.address()], None);
        group
    }

    /// The operator's tool.
    pub(crate) fn admin(&self) -> &Admin {
        &self.cluster.admin
    }

    /// Starts proxies with two shards each that follow the group.
    pub(crate) fn add_proxies(&mut self, programs: &Programs, count: usize) {
        self.cluster.add_proxies(count, &self.cluster.proxy_options(&programs.proxy).shards(2));
    }

    /// Connects to the leader.
    pub(crate) async fn client(&self) -> Client {
        let url = format!("http://{}", self.leader_address());
        let channel = Channel::from_shared(url).expect("it is a URL");
        AdminClient::new(channel.connect().await.expect("the leader runs"))
    }

    pub(crate) fn leader_address(&self) -> String {
        self.cluster.group.members[self.leader].address().to_owned()
    }

    /// The resources used by the leader's process.
    pub(crate) fn leader_process(&self) -> Used {
        let process = self.cluster.group.members[self.leader].process();
        Used { resident_bytes: process.resident_bytes(), cpu_ns: process.cpu_time().total_ns }
    }

    /// Waits until a leader answers, and returns the slots.
    pub(crate) async fn until_led(&mut self) -> pb::Slots {
        loop {
            if let Some((leader, slots)) = self.ask().await {
                self.leader = leader;
                return slots;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// The leader, and the slots from a linearizable read.
    async fn ask(&self) -> Option<(usize, pb::Slots)> {
        let url = format!("http://{}", self.cluster.group.members[0].address());
        let channel = Channel::from_shared(url).ok()?.connect().await.ok()?;
        let mut client = AdminClient::new(channel);
        let members = client.get_members(pb::GetMembersRequest { local: true }).await.ok()?;
        let leader = usize::try_from(members.into_inner().leader).ok()?.checked_sub(1)?;
        let slots = client.list_slots(pb::ListSlotsRequest {}).await.ok()?;
        Some((leader, slots.into_inner()))
    }

    /// Kills member `id` with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        self.member(id).kill();
    }

    /// Restarts member `id` with its data, without waiting for it.
    pub(crate) fn restart(&mut self, id: usize) {
        self.member(id).relaunch();
    }

    fn member(&mut self, id: usize) -> &mut Member {
        &mut self.cluster.group.members[id - 1]
    }
}
