//! The boolean properties of a session.

bitflags::bitflags! {
    /// Boolean properties of a session, stored as bits because there are many sessions.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
    pub(crate) struct Flags: u64 {
        /// May run commands.
        const AUTHENTICATED = 1;
        /// The client has sent its last byte.
        const EOF = 1 << 1;
        /// No more requests are read. The session is closed once all replies are sent.
        const CLOSING = 1 << 2;
        /// The connection is being closed immediately, and replies are dropped.
        const DEAD = 1 << 3;
        /// Nothing can be sent to its client any more, so its replies are discarded.
        const DEAF = 1 << 4;
        /// The driver was told to stop reading.
        const PAUSED = 1 << 5;
        /// It is in the list of sessions with output.
        const DIRTY = 1 << 6;
        /// It is in the list of sessions to resume.
        const RESUMABLE = 1 << 7;
        /// CLIENT REPLY OFF.
        const REPLY_OFF = 1 << 8;
        /// CLIENT REPLY SKIP was just sent: the next request gets no reply.
        const REPLY_SKIP = 1 << 9;
        /// The last bytes from its client have completed a large request.
        const SENT_LARGE = 1 << 10;
        /// Large values are frequent in it, so it chooses its connections before each request.
        const HEAVY = 1 << 11;
        /// Its writes may have to wait for those of clients that have left.
        const ORDERED = 1 << 12;
        /// MULTI was sent, so requests are queued.
        const MULTI = 1 << 13;
        /// A part of the reply to the oldest request has been sent, and the rest has yet to arrive.
        const HALF_OUT = 1 << 14;
        /// It is subscribed in RESP2, where a reply could not be told from a message.
        const SUBSCRIBED_RESP2 = 1 << 15;
        /// A client runs MONITOR, which shows this session's requests.
        const MONITORED = 1 << 16;
        /// It runs MONITOR, or has requested it.
        const MONITOR = 1 << 17;
        /// It may be sent to another proxy: it uses the cluster port, or may get MOVING.
        const STEERED = 1 << 18;
        /// Its requests in flight are on connections that are logged in as its user.
        const AS_USER = 1 << 19;
        /// Its user has limits.
        const LIMITED = 1 << 20;
        /// CLIENT CACHING was sent. It applies to the next request.
        const CACHING = 1 << 21;
        /// Its user's requests have to be checked.
        const CHECKED_USER = 1 << 22;
        /// Clients are paused: its requests may have to wait.
        const HELD = 1 << 23;
        /// READONLY: its reads may go to replicas, whatever the settings say.
        const READS_REPLICAS = 1 << 24;
        /// READWRITE: its reads go to masters, whatever the settings say.
        const READS_MASTERS = 1 << 25;
        /// Its next request waits until the earlier ones have been answered. They are on a
        /// connection that takes no more requests, are to be sent again, or subscribe.
        const BEHIND = 1 << 26;
        /// The proxy is draining, and the session is closed at its next quiet moment.
        const LEAVING = 1 << 27;
        /// Requests for some master are refused or have to wait, so each request is checked.
        const NEEDS_CHECKS = 1 << 28;
        /// All requests in flight have arrived in one read.
        const ONE_READ = 1 << 29;
        /// It is subscribed to a channel or a pattern.
        const SUBSCRIBED = 1 << 30;
        /// The request being run was queued in a transaction, where nothing blocks.
        const REPLAYING = 1 << 31;
        // Tests of the upper half cost an instruction more, so the rarest flags are here.
        /// It sent CLIENT KILL and has no reply yet.
        const KILLS = 1 << 32;
        /// CLIENT NO-EVICT ON.
        const NO_EVICT = 1 << 33;
        /// It has to end soon, so it waits neither for limits nor for turns.
        const URGENT = 1 << 34;
        /// Its pending question to the control thread was sent under CLIENT REPLY OFF or SKIP.
        const UNHEARD = 1 << 35;
        /// CLIENT NO-TOUCH ON.
        const NO_TOUCH = 1 << 36;
        /// It is in the queue of its user's limits.
        const QUEUED = 1 << 37;
        /// The control thread has yet to answer its last request.
        const ASKS = 1 << 38;
        /// Its buffered input is being run.
        const RUNNING = 1 << 39;
        /// Its user has a limit on bytes, so its replies may have to wait.
        const PACED = 1 << 40;
        /// It has asked for the debugger of scripts.
        const DEBUGS = 1 << 41;
        /// Its user has lost the permission for the request in which it is blocked.
        const REVOKED = 1 << 42;
        /// With `AS_USER`: that user cannot leave its database.
        const CONFINED = 1 << 43;
    }
}

impl Flags {
    /// If any of these is set, requests are checked before they are routed.
    const SPECIAL: Self = Self::MULTI
        .union(Self::SUBSCRIBED_RESP2)
        .union(Self::MONITORED)
        .union(Self::MONITOR)
        .union(Self::CHECKED_USER)
        .union(Self::AS_USER)
        .union(Self::HELD)
        .union(Self::EOF)
        .union(Self::DEAF)
        .union(Self::ORDERED)
        .union(Self::BEHIND)
        .union(Self::HEAVY)
        .union(Self::CACHING)
        .union(Self::STEERED)
        .union(Self::NEEDS_CHECKS);

    /// Whether the session's requests can be routed without further checks.
    #[inline(always)]
    pub(crate) fn are_ordinary(self) -> bool {
        self & (Self::AUTHENTICATED | Self::SPECIAL) == Self::AUTHENTICATED
    }

    /// Sets the flag and returns whether it was unset before.
    #[inline]
    pub(crate) fn raise(&mut self, flag: Self) -> bool {
        let was_unset = !self.intersects(flag);
        self.insert(flag);
        was_unset
    }
}
