//! Gets the facts that a rule asks for. A server that needs a repair gets it first, because it may
//! hide facts until then.

use std::time::Duration;

use codis_problems::Reason;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use super::act;
use super::decide::repairs;
use super::observe::{self, Answer, Decided, Facts, HURRY, Question};
use crate::Context;
use crate::leader::member::{Lost, Member};
use crate::server::findings::Finding;
use crate::server::{Masters, Repair, ServerError};

/// How long the repairs of a server may take. The rest follows after its next poll.
const REPAIRS_MAX: Duration = Duration::from_secs(1);

/// Runs a rule until it has all the facts that it asks for.
pub(crate) async fn until<M: Member, S: Masters, T>(
    context: &Context<M, S>,
    facts: &mut Facts,
    rule: impl Fn(&Facts) -> Decided<T>,
) -> Result<T, Lost> {
    loop {
        let question = match rule(facts) {
            Ok(decision) => return Ok(decision),
            Err(question) => question,
        };
        let (addresses, limit) = match &question {
            Question::Server(address) => (vec![address.clone()], REPAIRS_MAX),
            Question::Servers(addresses) => (addresses.clone(), HURRY),
            _ => (Vec::new(), Duration::ZERO),
        };
        let deadline = Instant::now() + limit;
        observe::answer(context, question, facts).await?;
        let repair = async |(address, answer): (&String, &mut Answer)| {
            if timeout_at(deadline, repair(&context.servers, address, answer)).await.is_err() {
                // The rule must not take a hidden fact for one that does not hold.
                let why = Reason::timeout(limit);
                *answer = Err(ServerError::Silent { address: address.clone(), why });
            }
        };
        join_all(facts.answers_mut().filter(|(it, _)| addresses.contains(it)).map(repair)).await;
        facts.now = Instant::now();
    }
}

/// Observes a server, and has it repaired.
pub(crate) async fn poll(servers: &impl Masters, address: &str) -> Answer {
    repaired(servers, address, servers.observe(address).await).await
}

/// Has the repairs made that an answer calls for. Returns the server's answer after them.
pub(crate) async fn repaired(servers: &impl Masters, address: &str, mut answer: Answer) -> Answer {
    let _ = timeout(REPAIRS_MAX, repair(servers, address, &mut answer)).await;
    answer
}

/// Decides, acts and observes again, until every repair that is due has been tried once.
async fn repair(servers: &impl Masters, address: &str, answer: &mut Answer) {
    let (mut tried, mut refuses_users) = (Vec::new(), false);
    while let Some(repair) = repairs::decide(answer).into_iter().find(|it| !tried.contains(it)) {
        tried.push(repair);
        match act::repair(servers, address, repair).await {
            Ok(true) => *answer = servers.observe(address).await,
            Ok(false) => refuses_users |= matches!(repair, Repair::CopyMarks | Repair::NoteStart),
            Err(ServerError::Silent { .. }) => return,
            Err(error) => tracing::debug!("a server cannot be repaired: {error}"),
        }
        // Only an attempt shows that a server lists its users, but accepts no new ones.
        if let Ok(seen) = answer.as_mut() {
            seen.findings.extend(refuses_users.then_some(Finding::NoUsers));
        }
    }
}
