//! A replica's link to its master: the handshake, then a snapshot if needed, then commands.
//!
//! Sans-I/O: [`Link::receive`] takes data from the master, [`Link::next`] returns the events in it,
//! and [`Link::take_output`] returns the data to send. [`ACKNOWLEDGEMENT`] must also be sent once a
//! second. Without it, the master closes the link (`repl-timeout`), and sends no commands after a
//! snapshot that it made without its disk.

use codis_conventions::info::Replication;
use codis_conventions::server_errors::Condition;

use crate::rdb::{self, RdbError, RdbReader};
use crate::stream::{Command, CommandStream, StreamError};

/// Tells the master that the replica is alive, but acknowledges no data. So it never counts for a
/// client's `WAIT`.
pub const ACKNOWLEDGEMENT: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n";
/// The length of the end mark of a snapshot whose size the master did not know: random bytes that
/// it announced before.
const MARK_BYTES: usize = 40;
/// The release of Valkey with the newest snapshots that this crate reads. Older formats lack times
/// to live of hash fields, and a master with such fields closes the link.
const FORMAT_VERSION: &str = "9.2.0";
/// The maximum length of a reply line.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Where to start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// With a snapshot.
    Snapshot {
        /// Settings of the master that differ while it begins the snapshot.
        settings: Vec<Temporary>,
    },
    /// With a snapshot, and without the commands that follow it. So the master does not have to
    /// buffer them, however slowly the snapshot is read. Servers before Redis 6.2 do, up to their
    /// `client-output-buffer-limit`.
    SnapshotAlone {
        /// Settings of the master that differ while it begins the snapshot.
        settings: Vec<Temporary>,
    },
    /// After an offset, if the master still has the data that follows. Otherwise with a snapshot.
    Behind {
        /// The replication id that the offset belongs to.
        id: String,
        /// The offset after the last command that was applied.
        offset: u64,
    },
}

/// A setting of a server that is changed for a moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Temporary {
    /// Its name.
    pub name: &'static str,
    /// The value for the snapshot.
    pub during: &'static str,
    /// The value before and after it.
    pub usual: String,
}

impl Temporary {
    /// The settings that [`Self::for_speed`] needs.
    pub const USUAL: [&str; 3] =
        ["repl-diskless-sync-delay", "repl-diskless-sync", "rdbcompression"];

    /// What makes a server's snapshot faster. It would wait 5 s for more replicas, and compressing
    /// strings takes longer than sending them. But without compression it can be ten times as
    /// large, so it must not become the `dump.rdb` of the server, or of a replica that waits.
    #[must_use]
    pub fn for_speed(
        [delay, diskless, compression]: [String; 3],
        server: &Replication,
    ) -> Vec<Self> {
        let mut settings = vec![Self { name: Self::USUAL[0], during: "0", usual: delay }];
        if diskless == "yes" && server.replicas.iter().all(|replica| replica.is_online) {
            settings.push(Self { name: Self::USUAL[2], during: "no", usual: compression });
        }
        settings
    }
}

/// Why a link has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The master refuses this client.
    #[error("the server refuses {command}: {answer}")]
    Refused {
        /// The refused command.
        command: &'static str,
        /// The master's answer.
        answer: String,
    },
    /// The snapshot is damaged.
    #[error(transparent)]
    Snapshot(#[from] RdbError),
    /// The snapshot's length differs from the announced one, or its end mark is missing.
    #[error("the snapshot does not end at the announced position: the link lost bytes")]
    SnapshotEnd,
    /// The stream of commands is damaged.
    #[error(transparent)]
    Stream(#[from] StreamError),
}

/// An event on a link.
#[derive(Debug, Clone, Copy)]
pub enum LinkEvent<'a> {
    /// The master sends a snapshot. Commands follow, starting at `offset`.
    Resync {
        /// The replication id.
        id: &'a str,
        /// The offset that the snapshot includes.
        offset: u64,
    },
    /// The master continues after the requested offset.
    Continue {
        /// The replication id, which may be a new one.
        id: &'a str,
    },
    /// A part of the snapshot. [`rdb::Event::End`] comes once.
    Snapshot(rdb::Event<'a>),
    /// A command.
    Command(Command<'a>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Capabilities,
    /// The request to send no commands.
    Alone,
    Psync,
    /// The line before a snapshot.
    Announcement,
    Snapshot,
    /// The rest of a snapshot that is dropped.
    Skip,
    /// The mark after it.
    Mark,
    Commands,
}

/// How to detect the end of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
enum End {
    Length(u64),
    Mark(Vec<u8>),
}

/// A link, starting with its first byte.
#[derive(Debug, Clone)]
pub struct Link {
    state: State,
    start: Start,
    /// Received data that no reader has processed yet.
    input: Vec<u8>,
    output: Vec<u8>,
    id: String,
    offset: u64,
    end: End,
    snapshot: RdbReader,
    /// How many bytes of the snapshot were dropped.
    skipped: u64,
    commands: CommandStream,
}

impl Link {
    /// Creates a link for a connection that has logged in.
    #[must_use]
    pub fn new(start: Start) -> Self {
        Self {
            state: State::Capabilities,
            start,
            input: Vec::new(),
            // Snapshots with an end mark, and a new replication id after +CONTINUE. Valkey chooses
            // the format of the snapshot by the version; others complain about it, after the rest.
            // One request at a time: a master refuses PSYNC while an earlier answer is pending.
            output: request(&[
                "REPLCONF",
                "capa",
                "eof",
                "capa",
                "psync2",
                "version",
                FORMAT_VERSION,
            ]),
            id: String::new(),
            offset: 0,
            end: End::Length(0),
            snapshot: RdbReader::new(),
            skipped: 0,
            commands: CommandStream::new(0),
        }
    }

    /// See [`CommandStream::with_argument_bytes_max`]. The commands must have begun.
    pub fn skip_arguments_above(&mut self, bytes: u64) {
        let commands = std::mem::replace(&mut self.commands, CommandStream::new(0));
        self.commands = commands.with_argument_bytes_max(bytes);
    }

    /// Takes the data that must be sent now. It may be empty.
    #[must_use]
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// The offset after the last command that was returned, or the one that the snapshot includes.
    #[must_use]
    pub fn offset(&self) -> u64 {
        if self.state == State::Commands { self.commands.offset() } else { self.offset }
    }

    /// The offset after all received data; `None` before the first command.
    #[must_use]
    pub fn received(&self) -> Option<u64> {
        (self.state == State::Commands).then(|| self.commands.received())
    }

    /// The replication id; empty until the master has sent it.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// How much of the snapshot has been read, in bytes.
    #[must_use]
    pub fn snapshot_position(&self) -> u64 {
        self.snapshot.position() + self.skipped
    }

    /// The reader of the snapshot, to [make a copy](RdbReader::begin_copy).
    pub fn snapshot_reader(&mut self) -> &mut RdbReader {
        &mut self.snapshot
    }

    /// Drops the rest of a snapshot that cannot be read. The next events are the commands after it.
    pub fn skip_snapshot(&mut self) {
        if self.state == State::Snapshot {
            self.input = self.snapshot.take_rest();
            self.state = State::Skip;
        }
    }

    /// The size of the snapshot in bytes, if the master announced it.
    #[must_use]
    pub fn snapshot_size(&self) -> Option<u64> {
        match self.end {
            End::Length(size) if size > 0 => Some(size),
            _ => None,
        }
    }

    /// Receives data from the master. Take all events before you add more.
    pub fn receive(&mut self, bytes: &[u8]) {
        match self.state {
            State::Snapshot => self.snapshot.feed(bytes),
            State::Commands => self.commands.feed(bytes),
            _ => self.input.extend_from_slice(bytes),
        }
    }

    /// The next event, or `None` if more data is needed.
    ///
    /// # Errors
    ///
    /// The master refuses the link, or sends invalid data. The connection cannot be used any more.
    #[expect(
        clippy::should_implement_trait,
        reason = "an event borrows from the link, as no iterator's item may"
    )]
    pub fn next(&mut self) -> Result<Option<LinkEvent<'_>>, LinkError> {
        loop {
            match self.state {
                State::Commands => return Ok(self.commands.next()?.map(LinkEvent::Command)),
                State::Snapshot if !self.snapshot.is_at_end() => {
                    return self.snapshot_event();
                }
                State::Snapshot => {
                    self.input = self.snapshot.take_rest();
                    self.state = State::Mark;
                }
                State::Skip => {
                    if !self.skip() {
                        return Ok(None);
                    }
                    self.state = State::Mark;
                }
                State::Mark => {
                    if !self.mark()? {
                        return Ok(None);
                    }
                }
                State::Capabilities | State::Alone | State::Psync | State::Announcement => {
                    let Some(line) = self.line()? else {
                        return Ok(None);
                    };
                    match self.answer(&line)? {
                        Answered::Resync => {
                            return Ok(Some(LinkEvent::Resync {
                                id: &self.id,
                                offset: self.offset,
                            }));
                        }
                        Answered::Continue => {
                            return Ok(Some(LinkEvent::Continue { id: &self.id }));
                        }
                        Answered::Next => {}
                    }
                }
            }
        }
    }

    fn snapshot_event(&mut self) -> Result<Option<LinkEvent<'_>>, LinkError> {
        Ok(self.snapshot.next()?.map(LinkEvent::Snapshot))
    }

    /// Takes a line from the input, without its line end. Empty lines only show that the master is
    /// alive.
    fn line(&mut self) -> Result<Option<String>, LinkError> {
        let empty = self.input.iter().take_while(|byte| **byte == b'\n').count();
        self.input.drain(..empty);
        let Some(end) = self.input.iter().position(|byte| *byte == b'\n') else {
            if self.input.len() > LINE_BYTES_MAX {
                return Err(self.refused("a line without an end".into()));
            }
            return Ok(None);
        };
        let line: Vec<u8> = self.input.drain(..=end).collect();
        Ok(Some(String::from_utf8_lossy(line.trim_ascii_end()).into_owned()))
    }

    fn answer(&mut self, line: &str) -> Result<Answered, LinkError> {
        match self.state {
            // Servers before 4.0 refuse REPLCONF capa, and work without it.
            State::Capabilities if !line.starts_with("-NO") => match self.start {
                Start::SnapshotAlone { .. } => {
                    self.state = State::Alone;
                    self.output = request(&["REPLCONF", "rdb-only", "1"]);
                }
                // It would also refuse the acknowledgements, in the middle of the stream.
                _ if Condition::of_reply(line.as_bytes()) == Some(Condition::UnknownCommand) => {
                    return Err(self.refused(line.into()));
                }
                _ => self.ask_psync(),
            },
            State::Alone => self.ask_psync(),
            State::Psync => return self.begin(line),
            State::Announcement => self.announced(line)?,
            _ => return Err(self.refused(line.into())),
        }
        Ok(Answered::Next)
    }

    fn ask_psync(&mut self) {
        self.state = State::Psync;
        self.output = match &self.start {
            Start::Snapshot { settings } | Start::SnapshotAlone { settings } => {
                psync_with(settings)
            }
            // A replica requests the first byte that it lacks.
            Start::Behind { id, offset } => request(&["PSYNC", id, &(offset + 1).to_string()]),
        };
    }

    /// Parses the answer to PSYNC.
    fn begin(&mut self, line: &str) -> Result<Answered, LinkError> {
        let mut words = line.split(' ');
        match (words.next(), words.next(), words.next().map(str::parse)) {
            (Some("+FULLRESYNC"), Some(id), Some(Ok(offset))) => {
                self.id = id.into();
                self.offset = offset;
                self.state = State::Announcement;
                Ok(Answered::Resync)
            }
            (Some("+CONTINUE"), id, _) => {
                let Start::Behind { id: asked, offset } = &self.start else {
                    return Err(self.refused(line.into()));
                };
                self.id = id.unwrap_or(asked).into();
                self.offset = *offset;
                self.follow();
                Ok(Answered::Continue)
            }
            _ => Err(self.refused(line.into())),
        }
    }

    /// From now on, the data consists of commands.
    fn follow(&mut self) {
        self.commands = CommandStream::new(self.offset);
        self.commands.feed(&std::mem::take(&mut self.input));
        self.state = State::Commands;
    }

    /// Parses `$<length>` or `$EOF:<mark>`.
    fn announced(&mut self, line: &str) -> Result<(), LinkError> {
        let length = line.strip_prefix('$').and_then(|length| length.parse().ok());
        self.end = match (length, line.strip_prefix("$EOF:")) {
            (Some(length), _) => End::Length(length),
            (None, Some(mark)) if mark.len() == MARK_BYTES => End::Mark(mark.as_bytes().to_vec()),
            _ => return Err(self.refused(line.into())),
        };
        self.snapshot.feed(&std::mem::take(&mut self.input));
        self.state = State::Snapshot;
        Ok(())
    }

    /// Drops input up to the end of the snapshot. Returns whether that was reached.
    fn skip(&mut self) -> bool {
        let (len, is_end) = match &self.end {
            End::Length(length) => {
                let left = length.saturating_sub(self.snapshot_position());
                let len = usize::try_from(left).unwrap_or(usize::MAX).min(self.input.len());
                (len, len as u64 == left)
            }
            End::Mark(mark) => match memchr::memmem::find(&self.input, mark) {
                Some(at) => (at, true),
                None => (self.input.len().saturating_sub(MARK_BYTES), false),
            },
        };
        self.input.drain(..len);
        self.skipped += len as u64;
        is_end
    }

    /// Checks that the snapshot ended at the right position. Returns `false` if more data is
    /// needed.
    fn mark(&mut self) -> Result<bool, LinkError> {
        match &self.end {
            End::Length(length) if *length == self.snapshot_position() => {}
            End::Mark(mark) => {
                let len = mark.len().min(self.input.len());
                if self.input[..len] != mark[..len] {
                    return Err(LinkError::SnapshotEnd);
                }
                if len < mark.len() {
                    return Ok(false);
                }
                self.input.drain(..len);
            }
            End::Length(_) => return Err(LinkError::SnapshotEnd),
        }
        self.follow();
        Ok(true)
    }

    #[cold]
    fn refused(&self, answer: String) -> LinkError {
        let command = match self.state {
            State::Capabilities => "REPLCONF",
            _ => "PSYNC",
        };
        LinkError::Refused { command, answer }
    }
}

/// The result of an answer in the handshake.
enum Answered {
    Next,
    Resync,
    Continue,
}

/// Requests a snapshot for which the server uses other settings.
///
/// All requests arrive together, and a server runs them without serving others in between. So the
/// settings apply only to this PSYNC, and are restored even if this process dies. A replica must
/// not cause replies, hence the `CLIENT REPLY SKIP`.
fn psync_with(settings: &[Temporary]) -> Vec<u8> {
    let set = |name: &str, value: &str| {
        [request(&["CLIENT", "REPLY", "SKIP"]), request(&["CONFIG", "SET", name, value])].concat()
    };
    let settings = || settings.iter().filter(|one| one.usual != one.during);
    let before = settings().flat_map(|one| set(one.name, one.during));
    let after = settings().flat_map(|one| set(one.name, &one.usual));
    before.chain(request(&["PSYNC", "?", "-1"])).chain(after).collect()
}

fn request(args: &[&str]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", args.len());
    for arg in args {
        request += &format!("${}\r\n{arg}\r\n", arg.len());
    }
    request.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RDB: &[u8] = include_bytes!("../testdata/redis-7.0.rdb");
    const ID: &str = "0123456789012345678901234567890123456789";
    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

    /// Sends the master's answers one by one, then the rest in pieces. Returns what was sent and
    /// the events.
    fn run(
        mut link: Link,
        answers: &[&str],
        rest: &[u8],
        piece: usize,
    ) -> (Vec<String>, Vec<String>) {
        let (mut sent, mut events) = (Vec::new(), Vec::new());
        let pieces = answers.iter().map(|answer| answer.as_bytes()).chain(rest.chunks(piece));
        for bytes in pieces {
            let output = link.take_output();
            if !output.is_empty() {
                sent.push(String::from_utf8(output).expect("text").replace("\r\n", " "));
            }
            link.receive(bytes);
            loop {
                match link.next() {
                    Ok(Some(LinkEvent::Resync { id, offset })) => {
                        events.push(format!("resync {id} {offset}"))
                    }
                    Ok(Some(LinkEvent::Continue { id })) => events.push(format!("continue {id}")),
                    Ok(Some(LinkEvent::Snapshot(rdb::Event::End))) => events.push("end".into()),
                    Ok(Some(LinkEvent::Snapshot(_))) => {}
                    Ok(Some(LinkEvent::Command(command))) => {
                        events.push(format!(
                            "{} {}",
                            command.name().escape_ascii(),
                            command.offset
                        ));
                    }
                    Ok(None) => break,
                    Err(error) => {
                        events.push(error.to_string());
                        return (sent, events);
                    }
                }
            }
        }
        (sent, events)
    }

    #[test]
    fn a_snapshot_that_may_reach_a_disk_stays_compressed() {
        for (diskless, state, count) in
            [("yes", "online", 2), ("no", "online", 1), ("yes", "wait_bgsave", 1)]
        {
            let server = Replication::parse(&format!("slave0:ip=a,port=1,state={state}"));
            let settings = Temporary::for_speed(["5", diskless, "yes"].map(str::to_owned), &server);
            assert_eq!(settings.len(), count, "{diskless} {state}");
        }
    }

    #[test]
    fn a_snapshot_comes_first_and_then_commands() {
        let resync = format!("\n+FULLRESYNC {ID} 1000\r\n");
        let marked = format!("\n\n$EOF:{ID}\r\n");
        let sized = format!("\n${}\r\n", RDB.len());
        for (header, mark) in [(&marked, ID), (&sized, "")] {
            let rest = [header.as_bytes(), RDB, mark.as_bytes(), PING].concat();
            for piece in [1, 50, 100_000] {
                let link = Link::new(Start::Snapshot { settings: Vec::new() });
                let (sent, events) = run(link, &["+OK\r\n", &resync], &rest, piece);
                assert_eq!(
                    sent,
                    [
                        "*7 $8 REPLCONF $4 capa $3 eof $4 capa $6 psync2 $7 version $5 9.2.0 ",
                        "*3 $5 PSYNC $1 ? $2 -1 "
                    ]
                );
                assert_eq!(events, [&format!("resync {ID} 1000"), "end", "PING 1014"]);
            }
        }
    }

    #[test]
    fn a_snapshot_alone_starts_at_once_and_leaves_no_setting_changed() {
        for (usual, requests) in [
            ("0", "*3 $5 PSYNC $1 ? $2 -1 "),
            (
                "5",
                "*3 $6 CLIENT $5 REPLY $4 SKIP *4 $6 CONFIG $3 SET $24 repl-diskless-sync-delay $1 \
                 0 *3 $5 PSYNC $1 ? $2 -1 *3 $6 CLIENT $5 REPLY $4 SKIP *4 $6 CONFIG $3 SET $24 \
                 repl-diskless-sync-delay $1 5 ",
            ),
        ] {
            let name = "repl-diskless-sync-delay";
            let settings = vec![Temporary { name, during: "0", usual: usual.into() }];
            let link = Link::new(Start::SnapshotAlone { settings });
            // Servers before Redis 6.2 always send the commands, too.
            let answers = ["+OK\r\n", "-ERR Unrecognized REPLCONF option\r\n"];
            let resync = format!("+FULLRESYNC {ID} 1000\r\n$EOF:{ID}\r\n");
            let (sent, events) = run(link, &answers, &[resync.as_bytes(), RDB].concat(), 100);
            assert_eq!(sent[1], "*3 $8 REPLCONF $8 rdb-only $1 1 ");
            assert_eq!(sent[2], requests);
            assert_eq!(events, [&format!("resync {ID} 1000"), "end"]);
        }
    }

    #[test]
    fn a_link_resumes_after_its_offset() {
        let start = || Start::Behind { id: "old".into(), offset: 99 };
        // Redis 2.8 does not support capabilities, and returns no id.
        for (answer, id) in [("+CONTINUE new\r\n", "new"), ("+CONTINUE\r\n", "old")] {
            let link = Link::new(start());
            let (sent, events) = run(link, &["-ERR Unrecognized option\r\n", answer], PING, 3);
            assert_eq!(sent[1], "*3 $5 PSYNC $3 old $3 100 ");
            assert_eq!(events, [format!("continue {id}"), "PING 113".into()]);
        }
    }

    #[test]
    fn a_masters_refusal_is_reported_with_its_error() {
        let link = || Link::new(Start::Snapshot { settings: Vec::new() });
        for (answers, words) in [
            (
                &["-ERR unknown command\r\n"][..],
                "the server refuses REPLCONF: -ERR unknown command",
            ),
            (&["-NOAUTH needed\r\n"][..], "the server refuses REPLCONF: -NOAUTH needed"),
            (
                &["+OK\r\n", "-ERR unknown command\r\n"],
                "the server refuses PSYNC: -ERR unknown command",
            ),
            (&["+OK\r\n", "+CONTINUE\r\n"], "the server refuses PSYNC: +CONTINUE"),
        ] {
            assert_eq!(run(link(), answers, b"", 1).1, [words]);
        }
    }

    #[test]
    fn a_snapshot_that_ends_elsewhere_is_refused() {
        let resync = format!("+FULLRESYNC {ID} 1000\r\n");
        let (marked, sized) = (format!("$EOF:{ID}\r\n"), format!("${}\r\n", RDB.len() + 1));
        for header in [&marked, &sized] {
            let rest = [header.as_bytes(), RDB, PING].concat();
            let link = Link::new(Start::Snapshot { settings: Vec::new() });
            let (_, events) = run(link, &["+OK\r\n", &resync], &rest, 100);
            assert!(events[2].contains("does not end at the announced position"), "{events:?}");
        }
    }
}
