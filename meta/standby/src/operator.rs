//! Checks what operators ask for, and turns it into changes of the state.

use std::time::Duration;

use codis_backup::moment;
use codis_conventions::text::count;
use codis_problems::Code;
use codis_proto::admin::v1::StandbyStatus;
use codis_proto::admin::v1::change_standby_request::Follow;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use codis_reconcile::standby::{Misfit, is_copy};
use codis_state::pairing::{self, messages};
use codis_state::ranges;
use futures_util::future::try_join_all;
use pb::command::Change;
use pb::pairing::Phase;
use pb::pairing_change::{self, Empty, Promote, Step};
use tokio::time::{Instant, sleep};

use crate::context::own;
use crate::peer::{self, Greeted};
use crate::{Result, Standby, StandbyError};

/// How long the primary may take to accept a standby, and how often a switchover greets it.
const ANSWER_MAX: Duration = Duration::from_secs(8);

/// How long a new leader may take to ask all servers.
const SERVERS_MAX: Duration = Duration::from_secs(4);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A switchover begins only if the standby is at most this far behind, in milliseconds.
const SWITCHOVER_LAG_MS_MAX: u64 = 3000;

impl Standby {
    /// The change that makes the product a standby. Unless `is_dry`, the primary has accepted it.
    ///
    /// # Errors
    /// The primary refuses, a server is unfit, or keys would be lost that nobody has named.
    pub async fn follow(&self, asked: Follow, is_dry: bool) -> Result<Change> {
        let (context, state) = (&self.context, self.context.read().await?);
        let Greeted { address, mut client, site } = context.greet(&asked.primary).await?;
        let mut step = pairing_change::Follow {
            peer: Some(peer::reached_at(&site, asked.primary)),
            advertised: asked.advertised,
            generation: site.generation,
            ..Default::default()
        };
        messages::check_release(&site).map_err(StandbyError::OldRelease)?;
        let pairing_id = messages::pairing_id_with(&state, &site);
        let change = |step| pb::PairingChange { step: Some(Step::Follow(step)), pairing_id };
        context.try_change(change(step.clone())).await?;
        if site.phase() != Phase::Primary {
            return Err(StandbyError::NotPrimary);
        }
        let servers =
            state.groups.values().flat_map(|it| it.servers.iter().map(|one| (it.id, one)));
        let inspect = async |(group, server): (u32, &pb::Server)| {
            Ok::<_, StandbyError>((group, context.inspect(&server.address).await?))
        };
        let is_standby = pairing::access(&state) == pb::Access::Standby;
        let (mut with_keys, mut has_unnamed) = (Vec::new(), false);
        let mut asking = Site { pairing_id, ..context.site(&state) };
        for (group, (seen, capacity)) in try_join_all(Vec::from_iter(servers.map(inspect))).await? {
            let (address, run_id) = (capacity.address.clone(), seen.stored_run_id().to_owned());
            if site.run_ids.contains(&run_id) {
                return Err(StandbyError::Unfit { address, why: Misfit::OfPrimary });
            }
            if seen.keys_of_clients() > 0 && !(is_standby && is_copy(&state, group, &seen)) {
                has_unnamed |= !asked.wipe.contains(&address);
                with_keys.push((address.clone(), seen.keys_of_clients()));
            }
            asking.servers.push(capacity);
            step.expendable_runs.insert(address, run_id);
        }
        if has_unnamed {
            let promoted =
                site.moment.as_ref().filter(|_| site.peer_cluster == state.cluster && !is_standby);
            return Err(has_keys(&with_keys, promoted));
        }
        if !is_dry {
            asking.product.iter_mut().for_each(|it| it.addresses.clone_from(&step.advertised));
            let joined =
                peer::reply(&address, ANSWER_MAX, client.join(context.request(asking))).await?;
            step.generation = joined.generation;
        }
        Ok(Change::PairingChange(change(step)))
    }

    /// The change that promotes the standby by force.
    ///
    /// # Errors
    /// The product is no standby, or groups lack its newest moment.
    pub async fn promote(&self, is_partial: bool) -> Result<Change> {
        let (context, change) = (&self.context, own(Step::Promote(Promote { is_partial })));
        let state = context.read().await?;
        if pairing::phase(&state) == Phase::Standby && !is_partial {
            context.try_change(change.clone()).await?;
            self.refuse_incomplete().await?;
        } else if self.status(&state).is_some_and(|it| it.connected && it.phase() == Phase::Standby)
        {
            return Err(StandbyError::PrimaryAnswers);
        }
        Ok(Change::PairingChange(change))
    }

    /// The change by which a primary forgets its standby.
    #[must_use]
    pub fn forget() -> Change {
        Change::PairingChange(own(Step::Forget(Empty {})))
    }

    async fn refuse_incomplete(&self) -> Result<()> {
        let (context, until) = (&self.context, Instant::now() + SERVERS_MAX);
        let groups = loop {
            let session = context.seen.lock().session.upgrade();
            match session.and_then(|session| session.incomplete(&context.state())) {
                Some(groups) if groups.is_empty() => return Ok(()),
                // A server that has just returned is asked again within a moment.
                groups if Instant::now() >= until => {
                    break groups.ok_or(StandbyError::NotLeader)?;
                }
                _ => sleep(LOOK_EVERY).await,
            }
        };
        let advice = match context.pairing().holder {
            holder if holder == context.node.id() => {
                "See `codis-admin standby status` for their servers. After a restart, only the \
                 primary can tell which writes they have"
                    .to_owned()
            }
            holder => format!("Start their servers, and member {holder}, which has received it"),
        };
        Err(StandbyError::Incomplete { groups: ranges(groups), advice })
    }

    /// Asks the primary to step down, unless `is_dry`. The standby is then promoted by itself.
    ///
    /// # Errors
    /// The standby is not up to date, or the primary refuses.
    pub async fn switch_over(&self, is_dry: bool) -> Result<()> {
        let (context, state) = (&self.context, self.context.read().await?);
        let refused = |why: &str| Err(StandbyError::NoSwitchover(why.to_owned()));
        if pairing::phase(&state) == Phase::Promoting {
            return refused("it is being promoted already: see `codis-admin standby status`");
        } else if pairing::phase(&state) != Phase::Standby {
            return refused("a switchover is run at the standby: see `codis-admin standby status`");
        }
        // It may have become the standby only just now.
        let until = Instant::now() + SERVERS_MAX;
        let is_close = |it: StandbyStatus| {
            it.connected && it.lag_ms.is_some_and(|lag_ms| lag_ms <= SWITCHOVER_LAG_MS_MAX)
        };
        while !self.status(&context.state()).is_some_and(is_close) {
            if Instant::now() >= until {
                return refused("the standby is not up to date: see `codis-admin standby status`");
            }
            sleep(LOOK_EVERY).await;
        }
        self.refuse_incomplete().await?;
        // The former primary would follow evictions too. And a server that skips one of the last
        // writes, or a group that cannot confirm any, would leave both sites without writes.
        let codes =
            [Code::StandbyServerSmall, Code::StandbyServerUnfit, Code::StandbyLacksReplicas];
        let mut problems = self.status(&context.state()).into_iter().flat_map(|it| it.problems);
        if let Some(problem) = problems.find(|it| codes.iter().any(|code| code.is_of(it))) {
            return refused(&problem.text);
        }
        let Greeted { address, mut client, .. } = context.greet_peer().await?;
        if !is_dry {
            let call = client.step_down(context.request(context.site(&context.state())));
            // Its barrier may wait for a proxy, so only silence ends the call.
            let silence = async {
                loop {
                    sleep(ANSWER_MAX).await;
                    context.greet(std::slice::from_ref(&address)).await?;
                }
            };
            let stepped = tokio::select! {
                reply = call => reply.map(drop).map_err(|status| peer::failed(&address, &status)),
                failed = silence => failed,
            };
            return stepped.map_err(|error| match error {
                StandbyError::Unreachable { .. } => {
                    StandbyError::SwitchoverUnknown(Box::new(error))
                }
                refused => refused,
            });
        }
        Ok(())
    }
}

/// The error for servers with keys. `promoted` is the moment at which the primary took their place.
fn has_keys(servers: &[(String, u64)], promoted: Option<&pb::Moment>) -> StandbyError {
    let what = match promoted {
        Some(it) => format!(
            "following discards all that this product has written after {}, and replaces these \
             keys",
            moment::text(it.unix_ms)
        ),
        None => "following replaces these keys with the primary's".to_owned(),
    };
    let one = |(address, keys): &(String, u64)| format!("{} on {address}", count(keys, "key"));
    StandbyError::HasKeys {
        what,
        servers: Vec::from_iter(servers.iter().map(one)).join(", "),
        addresses: Vec::from_iter(servers.iter().map(|(address, _)| address.as_str())).join(","),
    }
}
