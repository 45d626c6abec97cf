//! Gets the facts that a rule asks for. A server that needs a repair gets it first, because it may
//! hide facts until then.

use futures_util::future::join_all;
use tokio::time::Instant;

use super::act;
use super::decide::repairs;
use super::observe::{self, Answer, Decided, Facts, Question};
use crate::Context;
use crate::leader::member::{Lost, Member};
use crate::server::findings::Finding;
use crate::server::{Masters, Repair, ServerError};
use crate::timeouts::Wait;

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
        let (addresses, wait) = match &question {
            Question::Server(address) => (vec![address.clone()], Wait::Usual),
            Question::Servers(addresses) => (addresses.clone(), Wait::Urgent),
            _ => (Vec::new(), Wait::Usual),
        };
        observe::answer(context, question, facts).await?;
        let repair = async |(address, answer): (&String, &mut Answer)| {
            let repairs = repair(&context.servers, address, answer);
            // The rule must not take a hidden fact for one that does not hold.
            let repaired = context.servers.timeouts().unless_silent(address, wait, repairs).await;
            if let Err(error) = repaired {
                *answer = Err(error);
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
    repair(servers, address, &mut answer).await;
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
