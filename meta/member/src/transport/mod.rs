//! Connections between members.
//!
//! [`Peers`] is the handle. It knows the members' addresses, and has a connection to each member
//! for Raft's messages, and channels for forwarded calls. `link` is one such connection with its
//! queue and retries. `dial` makes all connections, and `service` is the receiving side.
//!
//! No caller ever waits for a peer here: a message that cannot be sent now is dropped, which Raft
//! expects of any network. This code does not interpret messages, except for their sender and
//! receiver.

mod dial;
mod link;
mod service;

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_proto::member::v1::{HelloReply, HelloRequest};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::auth::Token;
use codis_raft::Envelope;
use codis_raft::node::{Membership, Outbox};

pub use dial::{Dialer, reasons, with_tls_hint};
pub use link::CALLED_WITHIN;
pub use service::{Hall, MemberService};

/// The maximum size of a message that members and operators send each other, in bytes: a chunk of
/// an image, a command, or a backup.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// How many unknown members may announce their addresses.
const MET_MAX: usize = 64;

/// The identity of this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Me {
    /// Its id.
    pub id: u64,
    /// The group it belongs to.
    pub group: u64,
    /// The address at which the others reach it; empty if it is unknown.
    pub address: String,
}

/// Access to the other members. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

struct Shared {
    me: Me,
    dialer: Dialer,
    runtime: Handle,
    book: Mutex<Book>,
}

/// The addresses of the members.
#[derive(Default)]
struct Book {
    /// According to the group.
    members: BTreeMap<u64, String>,
    /// According to the members themselves, while their streams are open, with a number for each
    /// stream. A joining member has no list from the group yet, and one that was away for long may
    /// have an old one.
    met: BTreeMap<u64, (u64, String)>,
    /// According to this member's configuration.
    configured: BTreeMap<u64, String>,
    meetings: u64,
    links: BTreeMap<u64, link::Link>,
    channels: BTreeMap<String, Channel>,
}

/// A member's own report of its address, which is valid while its stream is open.
pub(crate) struct Met {
    shared: Arc<Shared>,
    id: u64,
    meeting: u64,
}

impl Book {
    fn address_of(&self, id: u64) -> Option<&String> {
        let met = || self.met.get(&id).map(|(_, address)| address);
        self.members.get(&id).or_else(met).or_else(|| self.configured.get(&id))
    }

    /// Closes connections to addresses that no member has any more.
    fn tidy(&mut self) {
        let mut links = std::mem::take(&mut self.links);
        links.retain(|id, link| self.address_of(*id) == Some(&link.address));
        self.links = links;
        let mut channels = std::mem::take(&mut self.channels);
        let met = self.met.values().map(|(_, address)| address);
        let known: Vec<&String> =
            self.members.values().chain(met).chain(self.configured.values()).collect();
        channels.retain(|address, _| known.contains(&address));
        self.channels = channels;
    }
}

impl Peers {
    /// Creates the handle with the members from the configuration. Connections run on `runtime`.
    #[must_use]
    pub fn new(me: Me, dialer: Dialer, configured: BTreeMap<u64, String>, runtime: Handle) -> Self {
        let book = Mutex::new(Book { configured, ..Book::default() });
        Self { shared: Arc::new(Shared { me, dialer, runtime, book }) }
    }

    /// The identity of this member.
    #[must_use]
    pub fn me(&self) -> &Me {
        &self.shared.me
    }

    /// The token that calls to other members carry.
    #[must_use]
    pub fn token(&self) -> &Token {
        self.shared.dialer.token()
    }

    /// The address of a member.
    #[must_use]
    pub fn address_of(&self, id: u64) -> Option<String> {
        self.book().address_of(id).cloned()
    }

    /// The addresses of all members, according to the group.
    #[must_use]
    pub fn members(&self) -> Vec<String> {
        self.book().members.values().cloned().collect()
    }

    /// A channel to a member. It is made when it is first used, and then kept. Calls on it must
    /// carry the token.
    #[must_use]
    pub fn channel_of(&self, id: u64) -> Option<Channel> {
        let mut book = self.book();
        let address = book.address_of(id)?.clone();
        if let Some(channel) = book.channels.get(&address) {
            return Some(channel.clone());
        }
        // A channel uses its own tasks to connect.
        let _runtime = self.shared.runtime.enter();
        match self.shared.dialer.endpoint(&address) {
            Ok(endpoint) => {
                let channel = endpoint.connect_lazy();
                book.channels.insert(address, channel.clone());
                Some(channel)
            }
            Err(error) => {
                tracing::warn!("member {id} cannot be reached at {address}: {}", reasons(&error));
                None
            }
        }
    }

    /// What a running member reports about itself; `None` if it does not answer.
    pub async fn hello(&self, id: u64) -> Option<HelloReply> {
        let mut client = self.shared.dialer.connect(&self.address_of(id)?).await.ok()?;
        let request = HelloRequest { id: self.me().id, ..HelloRequest::default() };
        let reply = client.hello(request).await.ok()?.into_inner();
        let is_it = reply.begun && (reply.id, reply.group) == (id, self.me().group);
        is_it.then_some(reply)
    }

    /// Where a running member sends its messages.
    pub fn outbox(&self) -> Outbox {
        let peers = self.clone();
        Box::new(move |envelope| peers.send(&envelope))
    }

    /// Uses the group's own list of members from now on, until the member ends.
    pub fn follow(&self, mut members: watch::Receiver<Arc<Membership>>) {
        let peers = self.clone();
        self.shared.runtime.spawn(async move {
            loop {
                let addresses = members.borrow_and_update().addresses.clone();
                {
                    let mut book = peers.book();
                    book.members = addresses;
                    book.tidy();
                }
                if members.changed().await.is_err() {
                    return peers.close();
                }
            }
        });
    }

    /// Closes all connections.
    pub fn close(&self) {
        *self.book() = Book::default();
    }

    fn send(&self, envelope: &Envelope) {
        let mut book = self.book();
        let to = envelope.to;
        if !book.links.contains_key(&to) {
            // Raft will send messages to this member again when its address is known.
            let Some(address) = book.address_of(to).cloned() else { return };
            let link = link::Link::start(
                &self.shared.me,
                to,
                address,
                self.shared.dialer.clone(),
                &self.shared.runtime,
            );
            book.links.insert(to, link);
        }
        if let Some(link) = book.links.get(&to) {
            link.send(envelope.encode().into());
        }
    }

    /// Records the address that a member reports, for as long as the result lives.
    pub(crate) fn meet(&self, id: u64, address: String) -> Option<Met> {
        let mut book = self.book();
        if book.met.len() >= MET_MAX && !book.met.contains_key(&id) {
            return None;
        }
        book.meetings += 1;
        let meeting = book.meetings;
        book.met.insert(id, (meeting, address));
        Some(Met { shared: self.shared.clone(), id, meeting })
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.shared.book.lock()
    }
}

impl Drop for Met {
    fn drop(&mut self) {
        let mut book = self.shared.book.lock();
        if book.met.get(&self.id).is_some_and(|(meeting, _)| *meeting == self.meeting) {
            book.met.remove(&self.id);
            book.tidy();
        }
    }
}
