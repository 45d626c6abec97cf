//! The [modelled](super::model) servers as one leader reaches them.
//!
//! A command takes time to reach a server, and runs there unless the server is frozen. It runs even
//! if its sender has stopped waiting or has died, so a former leader acts as late as possible.

use std::sync::Arc;
use std::time::Duration;

use codis_conventions::connection;
use codis_problems::Reason;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::model::{COPIES_FROM, Shared, pause, say, thawed};
use super::model_defects::Broken;
use super::model_history::Write;
use super::model_server::ModelServer;
use crate::server::{
    Guard, HealthCheck, Marks, Masters, Observation, Processes, Repair, ServerError, Servers,
};
use crate::{ProcessAt, Timeouts};

/// The servers as one leader reaches them.
pub(super) struct ModelServers {
    pub(super) world: Shared,
    pub(super) leader: u64,
    timeouts: Timeouts,
}

impl ModelServers {
    pub(super) fn new(world: &Shared, leader: u64) -> Self {
        Self { world: Arc::clone(world), leader, timeouts: Timeouts::default() }
    }

    /// Sends a command. It runs when it arrives, even if the sender has gone.
    async fn send<T: Send + 'static>(
        &self,
        address: &str,
        run: impl FnOnce(&mut ModelServer, &mut u64) -> Result<T, ServerError> + Send + 'static,
    ) -> Result<T, ServerError> {
        let process = self.world.lock().servers[address].run;
        self.send_to_run(address, process, run).await
    }

    /// The same on a connection to one run of the server, which breaks if the server restarts.
    async fn send_to_run<T: Send + 'static>(
        &self,
        address: &str,
        process: u64,
        run: impl FnOnce(&mut ModelServer, &mut u64) -> Result<T, ServerError> + Send + 'static,
    ) -> Result<T, ServerError> {
        let (world, to) = (Arc::clone(&self.world), address.to_owned());
        let is_cut_off = world.lock().cut_off.as_ref() == Some(&(self.leader, to.clone()));
        let (answer, answered) = oneshot::channel();
        tokio::spawn(async move {
            pause(&world).await;
            thawed(&world, &to).await;
            let result = {
                let mut world = world.lock();
                let mut number = world.number();
                let server = world.servers.get_mut(&to).expect("servers stay");
                let is_away = server.dead || server.hidden || server.rejects || is_cut_off;
                match is_away || server.run != process {
                    true => {
                        Err(ServerError::Silent { address: to, why: Reason::quote("it is gone") })
                    }
                    false => run(server, &mut number),
                }
            };
            pause(&world).await;
            let _ = answer.send(result);
        });
        let silent =
            || ServerError::Silent { address: address.to_owned(), why: Reason::quote("a model") };
        let (contact, sent) = (self.timeouts.contact(address), Instant::now());
        let answer = timeout(contact.timeout(Duration::from_secs(1)), answered).await;
        let answer = answer.map_err(|_| silent())?.map_err(|_| silent())?;
        if !matches!(answer, Err(ServerError::Silent { .. })) {
            contact.note(sent.elapsed());
        }
        answer
    }
}

fn read_only(address: &str) -> ServerError {
    ServerError::Refused { address: address.to_owned(), what: "EVAL", why: "READONLY".into() }
}

fn paused(address: &str) -> ServerError {
    ServerError::Silent { address: address.to_owned(), why: Reason::quote("it is shutting down") }
}

impl Servers for ModelServers {
    async fn observe(&self, address: &str) -> Result<Observation, ServerError> {
        let (broken, paused) = (self.world.lock().broken, paused(address));
        let seen = self.send(address, move |server, _| {
            if server.shuts_down {
                return Err(paused);
            }
            let mut seen = server.seen();
            if broken == Broken::Comparison {
                (seen.tick, seen.acks) = (1, 0);
                seen.info.persistence.has_aof = Some(true);
                (seen.info.replication.former_id, seen.info.replication.former_end) = (None, None);
            }
            if broken == Broken::Ticks {
                seen.acks = 0;
            }
            Ok(seen)
        });
        match seen.await {
            Err(_) if broken == Broken::Silence => {
                Ok(Observation { tick: 1, marks: Some(Marks::default()), ..Observation::default() })
            }
            seen => seen,
        }
    }

    async fn raise(&self, address: &str, marks: Marks) -> Result<Marks, ServerError> {
        let (error, paused) = (read_only(address), paused(address));
        self.send(address, move |server, _| {
            if server.shuts_down {
                return Err(paused);
            }
            let held = server.history.reserved().marks;
            let raised =
                Marks { fence: held.fence.max(marks.fence), order: held.order.max(marks.order) };
            if raised != held {
                if server.follows.is_some() {
                    return Err(error);
                }
                server.history.push(Write::Marks(raised));
            }
            Ok(raised)
        })
        .await
    }

    async fn follow(
        &self,
        server: ProcessAt<'_>,
        master: Option<ProcessAt<'_>>,
        guard: Guard,
    ) -> Result<bool, ServerError> {
        let address = server.address;
        let (to, master) = (address.to_owned(), master.map(|it| it.address.to_owned()));
        let obeys = self.world.lock().broken == Broken::Orders;
        let refuse = move |held: u64| {
            let (Guard::Exactly(order) | Guard::AtMost(order)) = guard;
            let outranked = ServerError::Outranked { address: to.clone(), held, order };
            if obeys || guard.admits(held) { Ok(()) } else { Err(outranked) }
        };
        // WATCH and GET, then the transaction, which fails if the order was written in between.
        let (watched, process) = self
            .send(address, |server, _| Ok((server.history.reserved().marks.order, server.run)))
            .await?;
        server.ensure(&process.to_string())?;
        refuse(watched)?;
        let run = move |server: &mut ModelServer, number: &mut u64| {
            if !obeys && server.history.reserved().marks.order != watched {
                return refuse(u64::MAX);
            }
            server.stop_following(*number);
            if master.is_some() {
                (server.has_user, server.follows_as_user) = (false, true);
                server.cut_off = false;
                (server.follows, server.link_run) = (master, 0);
            }
            Ok(())
        };
        // Some commands arrive when their sender has given up, and has perhaps been replaced.
        let late = if obeys { self.world.lock().random.u64(0..40) } else { u64::MAX };
        if late < 20 {
            let late_servers = Self::new(&self.world, self.leader);
            let to = address.to_owned();
            tokio::spawn(async move {
                sleep(Duration::from_secs(late)).await;
                late_servers.send_to_run(&to, process, run).await
            });
            return Err(ServerError::Silent {
                address: address.into(),
                why: Reason::quote("it is late"),
            });
        }
        self.send_to_run(address, process, run).await.map(|()| false)
    }

    async fn forget_ticks(&self, address: &str) -> Result<(), ServerError> {
        let error = read_only(address);
        self.send(address, move |server, _| {
            if server.follows.is_some() {
                return Err(error);
            }
            server.history.push(Write::Tick(0));
            server.history.push(Write::Acks(0));
            Ok(())
        })
        .await
    }

    async fn kill_older(
        &self,
        address: &str,
        processes: &Processes,
        epoch: u64,
    ) -> Result<usize, ServerError> {
        let (processes, spared) = (processes.clone(), self.world.lock().broken == Broken::Copies);
        self.send(address, move |server, _| {
            let before = server.connections.len();
            server.connections.retain(|(process, at, number)| {
                let name = connection::name(&connection::bearer("proxy", *process), *at);
                let line = format!("id={number} name={name}");
                let is_older = processes.older_connection(&line, epoch).is_some();
                !is_older || spared && *process > COPIES_FROM
            });
            Ok(before - server.connections.len())
        })
        .await
    }

    async fn keep_movers_off(&self, address: &str, term: u64) -> Result<(), ServerError> {
        let error = read_only(address);
        self.send(address, move |server, _| {
            let may = server.follows.is_none() && server.keep_movers_off(term);
            if may { Ok(()) } else { Err(error) }
        })
        .await
    }

    async fn databases(&self, _: &str) -> Result<Option<u32>, ServerError> {
        Ok(None)
    }
}

impl Masters for ModelServers {
    fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    async fn check_health(&self, address: &str, raise: Option<(&str, u64)>) -> HealthCheck {
        if !self.accepts(address).await {
            return HealthCheck::Refused;
        }
        let raise = raise.map(|(run, tick)| (run.to_owned(), tick));
        let pulse = self.send(address, move |server, _| {
            if server.shuts_down {
                return Ok(HealthCheck::ShutsDown);
            }
            let (run_id, offset) = (server.run.to_string(), server.offset());
            let replicas = server.listed.clone();
            let raise = raise.filter(|(run, _)| *run == run_id && server.follows.is_none());
            let Some((_, tick)) = raise else {
                return Ok(HealthCheck::Answers { run_id, tick: None, offset, replicas });
            };
            let tick = tick.max(server.history.reserved().tick);
            server.history.push(Write::Tick(tick));
            Ok(HealthCheck::Answers { run_id, tick: Some(tick), offset, replicas })
        });
        match timeout(Duration::from_millis(500), pulse).await {
            Ok(Ok(pulse)) => pulse,
            _ => HealthCheck::Silent,
        }
    }

    async fn repair(&self, _: &str, repair: Repair) -> Result<bool, ServerError> {
        unreachable!("the model has no settings, so nothing calls for {repair:?}")
    }

    async fn info(&self, address: &str) -> Result<Observation, ServerError> {
        self.send(address, |server, _| {
            Ok(Observation { info: server.seen().info, ..Observation::default() })
        })
        .await
    }

    async fn raise_fence_copy(&self, address: &str, fence: u64) -> Result<(), ServerError> {
        self.send(address, move |server, _| {
            server.fence_copy = server.fence_copy.max(fence);
            Ok(())
        })
        .await
    }

    /// Clients are left to the fence, which must be enough.
    async fn stop_stream(
        &self,
        address: &str,
        order: u64,
        length: Duration,
    ) -> Result<bool, ServerError> {
        let held = self.raise(address, Marks { fence: 0, order }).await?.order;
        let stop = self.send(address, move |server, _| {
            server.paused_until = Some(Instant::now() + length);
            Ok(())
        });
        stop.await.and(ServerError::unless_order(address, held, order)).map(|()| true)
    }

    async fn resume_stream(&self, address: &str) -> Result<(), ServerError> {
        self.send(address, |server, _| {
            server.paused_until = None;
            Ok(())
        })
        .await
    }

    async fn accepts(&self, address: &str) -> bool {
        let server = &self.world.lock().servers[address];
        !server.dead && !server.rejects
    }

    /// These models have no slots, so no key has moved away.
    async fn random_keys(&self, _: &str, _: u32, _: usize) -> Result<Vec<Vec<u8>>, ServerError> {
        Ok(Vec::new())
    }

    async fn end_script(&self, _: &str) -> Result<(), ServerError> {
        Ok(())
    }

    async fn admit(
        &self,
        address: &str,
        (run_id, _): (&str, u32),
        marks: Marks,
    ) -> Result<(), ServerError> {
        let (error, run_id) = (read_only(address), run_id.to_owned());
        say(|| format!("let in {address} {run_id}"));
        self.send(address, move |server, _| {
            if server.run.to_string() != run_id || server.follows.is_some() {
                return Err(error);
            }
            server.has_user = true;
            server.history.push(Write::Run(server.run));
            Ok(())
        })
        .await?;
        match marks.order {
            0 => Ok(()),
            order => {
                ServerError::unless_order(address, self.raise(address, marks).await?.order, order)
            }
        }
    }

    async fn cut_off(&self, replica: &str) -> Result<(), ServerError> {
        let cuts = self.world.lock().broken != Broken::CutOff;
        self.send(replica, move |server, _| {
            if cuts {
                (server.cut_off, server.linked) = (true, false);
                server.follows_as_user = true;
            }
            Ok(())
        })
        .await
    }

    async fn save(&self, server: ProcessAt<'_>) -> Result<(), crate::NotSaved> {
        let asked = self.send(server.address, |_, _| Ok(())).await;
        asked.map_err(|error| crate::NotSaved::Server((&error).into()))
    }

    async fn reconnect(&self, _: ProcessAt<'_>) -> Result<(), ServerError> {
        Ok(())
    }

    async fn is_cut_off(&self, replica: &str) -> Result<Option<bool>, ServerError> {
        let cuts = self.world.lock().broken != Broken::CutOff;
        self.send(replica, move |server, _| Ok(cuts.then_some(server.cut_off))).await
    }

    async fn protect(&self, replica: &str, _: &str) -> Result<Option<Reason>, ServerError> {
        self.send(replica, |server, _| {
            server.follows_as_user = true;
            Ok(None)
        })
        .await
    }
}
