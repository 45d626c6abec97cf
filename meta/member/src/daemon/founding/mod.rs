//! Decides whether a member with an empty data directory founds its group, joins one, or must not
//! start.
//!
//! Nothing is written before that decision. A member that has lost its log must not start under its
//! old id: it could vote twice in the same term, and acknowledged entries would be lost. So it asks
//! the other members of its list first. It starts only after an answer that was read through the
//! group's leader, or after answers from all listed members.
//!
//! A member without a list knows nobody to ask. But the group may have grown since it was founded,
//! and the other members keep calling one that has lost its log. So a member without a list waits
//! for a moment, and asks those who call.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_proto::member::v1::{HelloReply, HelloRequest};
use codis_state::{State, VERSION};
use futures_util::future::join_all;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::transport::{CALLED_WITHIN, Dialer, reasons};
use codis_raft::Founding;

/// How long to wait for the answer of one member.
const ASK_TIMEOUT: Duration = Duration::from_secs(4);

/// The pause before all members are asked again.
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// How often the log reports what the member is waiting for.
const SAY_INTERVAL: Duration = Duration::from_secs(5);

/// The founding members of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founders {
    /// The product that the group will hold.
    pub product: String,
    /// This member's id.
    pub me: u64,
    /// All founding members with their addresses, this one among them.
    pub members: BTreeMap<u64, String>,
    /// The id of the group that they will found.
    pub group: u64,
}

/// How a member begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Beginning {
    /// As a founding member.
    Found,
    /// As a member that receives its state from an existing group.
    Join {
        /// The group.
        group: u64,
        /// Whether the group already lists it as a member.
        is_member: bool,
    },
}

/// What to do after the answers of the other members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextStep {
    /// The member may start.
    Begin(Beginning),
    /// The member must never start with this configuration and data directory.
    Refuse(String),
    /// The member has to ask again. One sentence per reason.
    Wait(Vec<String>),
}

/// The answer of a member, or why there is none.
pub type Answer = Result<HelloReply, String>;

impl Founders {
    /// The founding members, from a member's configuration. Without a list, the member founds a
    /// group of its own, with a random id.
    #[must_use]
    pub fn new(product: &str, own: (u64, String), listed: BTreeMap<u64, String>) -> Self {
        let (me, address) = own;
        let (product, alone) = (product.to_owned(), listed.is_empty());
        if alone {
            let members = BTreeMap::from([(me, address)]);
            return Self { product, me, members, group: fastrand::u64(1..) };
        }
        let group = group_id(&product, &listed);
        Self { product, me, members: listed, group }
    }

    /// The state that every founding member begins with.
    #[must_use]
    pub fn founding(&self) -> Founding {
        Founding { members: self.members.clone(), snapshot: State::new().snapshot() }
    }

    /// The other founding members with their addresses.
    pub(super) fn others(&self) -> BTreeMap<u64, String> {
        let mut others = self.members.clone();
        others.remove(&self.me);
        others
    }
}

/// The group's id, derived from the product and the list of members, so that all founding members
/// compute the same one.
fn group_id(product: &str, members: &BTreeMap<u64, String>) -> u64 {
    let mut hash = Sha256::new();
    let mut add = |text: &str| {
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    };
    add(product);
    for (id, address) in members {
        add(&format!("{id}@{address}"));
    }
    let digest = hash.finalize();
    let (first, _) = digest.split_first_chunk().expect("a SHA-256 has 32 bytes");
    // 0 is not a valid group id.
    u64::from_le_bytes(*first).max(1)
}

/// Evaluates the answers of all other founding members.
#[must_use]
pub fn decide(founders: &Founders, answers: &BTreeMap<u64, Answer>) -> NextStep {
    let mut begun: Vec<&HelloReply> = Vec::new();
    let mut waits = Vec::new();
    for (id, address) in founders.others() {
        let named = format!("member {id} at {address}");
        match answers.get(&id) {
            None => waits.push(format!("{named} does not answer")),
            Some(Err(reason)) => waits.push(format!("{named} does not answer: {reason}")),
            Some(Ok(reply)) => match judge(founders, &named, id, reply) {
                Judged::Refuse(reason) => return NextStep::Refuse(reason),
                Judged::Differs(reason) => waits.push(reason),
                Judged::Waits => {}
                Judged::Begun => begun.push(reply),
            },
        }
    }
    if begun.iter().any(|reply| reply.group != begun[0].group) {
        waits.push("members of more than one group are in the list: correct the list".to_owned());
    } else if let Some(reply) = begun.iter().find(|reply| reply.fresh) {
        return NextStep::Begin(as_known(founders, reply));
    } else if begun.iter().any(|reply| reply.group != founders.group || !reply.is_member) {
        waits.push("the group that this member is to join has no leader".to_owned());
    }
    if waits.is_empty() { NextStep::Begin(Beginning::Found) } else { NextStep::Wait(waits) }
}

/// What follows from a single answer.
enum Judged {
    /// This member must not start.
    Refuse(String),
    /// The other member is configured for a different group.
    Differs(String),
    /// The other member is waiting as well.
    Waits,
    /// The other member has a log.
    Begun,
}

fn judge(founders: &Founders, named: &str, id: u64, reply: &HelloReply) -> Judged {
    let (product, me) = (&founders.product, founders.me);
    if reply.id != id {
        return Judged::Differs(format!(
            "{named} says that it is member {}: correct members in the configuration of one of the \
             two",
            reply.id
        ));
    }
    if reply.begun && reply.product != *product {
        return Judged::Refuse(format!(
            "{named} holds product {:?}, but this member is configured for {product:?}: correct \
             product_name or members",
            reply.product
        ));
    }
    if reply.knows_you {
        return Judged::Refuse(format!(
            "member {me} has lost its log: it was in the group before, but its data directory is \
             empty now. It could make the group forget what it has acknowledged. Put its data \
             directory back, or remove it (codis-admin meta remove --id {me}) and add it again \
             under a new id"
        ));
    }
    if reply.version_max != VERSION && !reply.fresh {
        // Which rules a new group has would depend on who leads it first.
        return Judged::Differs(format!(
            "{named} runs a release with another cluster version: run the same release on all \
             founding members"
        ));
    }
    match reply {
        HelloReply { begun: true, .. } => Judged::Begun,
        HelloReply { product: theirs, .. } if theirs != product => Judged::Differs(format!(
            "{named} is configured for product {theirs:?}, this member for {product:?}: correct \
             product_name on one of the two"
        )),
        HelloReply { group, .. } if *group != founders.group => Judged::Differs(format!(
            "{named} has another list of members: use the same list on all founding members"
        )),
        _ => Judged::Waits,
    }
}

/// How to start in a group that has confirmed that this member never ran before.
fn as_known(founders: &Founders, reply: &HelloReply) -> Beginning {
    if reply.group == founders.group && reply.is_member {
        return Beginning::Found;
    }
    Beginning::Join { group: reply.group, is_member: reply.is_member }
}

/// Evaluates the answers of `callers`: members of a group that this member, which has no list, is
/// or was part of.
#[must_use]
pub fn decide_alone(
    founders: &Founders,
    callers: &BTreeMap<u64, String>,
    answers: &BTreeMap<u64, Answer>,
) -> NextStep {
    // Another product may have had a member at this address.
    let is_foreign =
        |id: &u64| matches!(answers.get(id), Some(Ok(reply)) if reply.product != founders.product);
    let mut members = callers.clone();
    members.retain(|id, _| !is_foreign(id));
    let shown: Vec<String> = members.iter().map(|(id, at)| format!("{id} at {at}")).collect();
    let anew = format!(
        "To found a new group here, first stop the members that still call this one: {}",
        shown.join(", ")
    );
    let me = founders.me;
    if members.contains_key(&me) {
        return NextStep::Refuse(format!(
            "another member has this member's id, {me}. To join its group, set members and \
             member_id. {anew}"
        ));
    }
    match decide(&Founders { members, ..founders.clone() }, answers) {
        NextStep::Refuse(reason) => NextStep::Refuse(format!("{reason}. {anew}")),
        verdict => verdict,
    }
}

/// Asks the other members of the list until it is clear how to start. `say` receives what the
/// member is waiting for.
///
/// # Errors
/// Why this member must not start: a sentence for the operator.
pub async fn settle(
    founders: &Founders,
    dialer: &Dialer,
    say: impl Fn(&str),
) -> Result<Beginning, String> {
    let (others, mut waiting) = (founders.others(), Waiting::new(say));
    loop {
        let answers = ask_all(founders, &others, dialer).await;
        if let Some(settled) = waiting.settled(decide(founders, &answers)) {
            return settled;
        }
        sleep(ASK_PAUSE).await;
    }
}

/// As [`settle`], for a member without a list. `callers` returns the members that have called this
/// one since the last time.
///
/// # Errors
/// Why this member must not start: a sentence for the operator.
pub async fn settle_alone(
    founders: &Founders,
    dialer: &Dialer,
    callers: impl Fn() -> BTreeMap<u64, String>,
    say: impl Fn(&str),
) -> Result<Beginning, String> {
    say("it waits for calls of a group that it may belong to");
    let mut waiting = Waiting::new(say);
    loop {
        sleep(CALLED_WITHIN).await;
        let callers = callers();
        let answers = ask_all(founders, &callers, dialer).await;
        if let Some(settled) = waiting.settled(decide_alone(founders, &callers, &answers)) {
            return settled;
        }
    }
}

/// Reports what a member waits for.
struct Waiting<S> {
    say: S,
    /// When to log it next.
    log_at: Instant,
}

impl<S: Fn(&str)> Waiting<S> {
    fn new(say: S) -> Self {
        Self { say, log_at: Instant::now() + SAY_INTERVAL }
    }

    /// How the member begins, or why it must not start. `None` if it has to ask again.
    fn settled(&mut self, verdict: NextStep) -> Option<Result<Beginning, String>> {
        let waits = match verdict {
            NextStep::Begin(beginning) => return Some(Ok(beginning)),
            NextStep::Refuse(reason) => return Some(Err(reason)),
            NextStep::Wait(waits) => waits.join("; "),
        };
        (self.say)(&waits);
        if Instant::now() >= self.log_at {
            tracing::warn!("waiting to begin: {waits}");
            self.log_at = Instant::now() + SAY_INTERVAL;
        }
        None
    }
}

/// Asks these members at the same time.
async fn ask_all(
    founders: &Founders,
    others: &BTreeMap<u64, String>,
    dialer: &Dialer,
) -> BTreeMap<u64, Answer> {
    let asked = others.iter().map(|(&id, address)| async move {
        let Founders { product, me, group, .. } = founders;
        let request = HelloRequest { product: product.clone(), id: *me, group: *group };
        let answer = timeout(ASK_TIMEOUT, ask(address, dialer, request)).await;
        (id, answer.unwrap_or_else(|_elapsed| Err("it did not answer in time".to_owned())))
    });
    join_all(asked).await.into_iter().collect()
}

async fn ask(address: &str, dialer: &Dialer, request: HelloRequest) -> Answer {
    let mut client = dialer.connect(address).await.map_err(|error| reasons(&error))?;
    match client.hello(request).await {
        Ok(reply) => Ok(reply.into_inner()),
        Err(status) if status.code() == Code::Unauthenticated => Err(format!(
            "it has a different product_auth ({}): correct it in the configuration of one of the \
             two",
            status.message()
        )),
        Err(status) => Err(status.message().to_owned()),
    }
}

#[cfg(test)]
mod tests;
