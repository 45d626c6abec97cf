//! Which commands and clients a throttled server spends its time on.

use crate::command::CommandId;
use crate::engine::core::Session;
use codis_proto::link::v1::LoadShare;

/// How many commands, and how many clients, are told apart.
const NAMES_MAX: usize = 16;

/// How much of a client's name is kept.
const NAME_CHARS_MAX: usize = 64;

/// When the figures cover this time, they are halved. In microseconds.
const WINDOW_US: u64 = 4_000_000;

/// The sender of some requests, and the command among them that may take longest.
#[derive(Debug)]
pub(super) struct Source {
    command: CommandId,
    client: String,
}

impl Source {
    /// The port is left out, because clients that give up come back on another one.
    pub(super) fn of(command: CommandId, session: &Session) -> Self {
        let mut client = session.peer.map_or("unix".to_owned(), |peer| peer.ip().to_string());
        if let Some(identity) = session.identity.as_ref().filter(|it| !it.name.is_empty()) {
            client.extend("/".chars().chain(identity.name.chars().take(NAME_CHARS_MAX)));
        }
        Self { command, client }
    }
}

/// Microseconds by name. The smallest entry makes room for a new one.
#[derive(Debug, Default)]
struct Tally(Vec<(String, u64)>);

impl Tally {
    fn add(&mut self, name: &str, work_us: u64) {
        if let Some((_, known_us)) = self.0.iter_mut().find(|(known, _)| known == name) {
            *known_us += work_us;
            return;
        }
        self.0.sort_by_key(|(_, work_us)| std::cmp::Reverse(*work_us));
        self.0.truncate(NAMES_MAX - 1);
        self.0.push((name.to_owned(), work_us));
    }
}

/// The server's recent work for one connection.
#[derive(Debug, Default)]
pub(super) struct Load {
    since_us: u64,
    /// All measured work, and the part of it whose source is known.
    work_us: u64,
    traced_us: u64,
    commands: Tally,
    clients: Tally,
}

impl Load {
    pub(super) fn new(now_us: u64) -> Self {
        Self { since_us: now_us, ..Self::default() }
    }

    pub(super) fn add(&mut self, source: Option<Source>, work_us: u64, now_us: u64) {
        if now_us - self.since_us >= WINDOW_US {
            self.since_us += (now_us - self.since_us) / 2;
            let names = self.commands.0.iter_mut().chain(&mut self.clients.0).map(|it| &mut it.1);
            names.chain([&mut self.work_us, &mut self.traced_us]).for_each(|us| *us /= 2);
        }
        self.work_us += work_us;
        if let Some(Source { command, client }) = source {
            self.traced_us += work_us;
            self.commands.add(command.command().name, work_us);
            self.clients.add(&client, work_us);
        }
    }

    /// The shares of the server's time, by command and by client.
    pub(super) fn shares(&self, now_us: u64) -> (Vec<LoadShare>, Vec<LoadShare>) {
        let busy = self.work_us as f64 / (now_us - self.since_us).max(self.work_us).max(1) as f64;
        let share = |(name, work_us): &(String, u64)| {
            let part = *work_us as f64 / self.traced_us.max(1) as f64;
            LoadShare { name: name.clone(), per_mille: (1000.0 * busy * part) as u32 }
        };
        let shares = |tally: &Tally| tally.0.iter().map(share).collect();
        (shares(&self.commands), shares(&self.clients))
    }
}
