//! Selects which of a server's connections a session's requests use. The choice depends on the
//! database, the protocol, CLIENT NO-TOUCH and, where it matters, the user.
//!
//! A server replies in the protocol of the connection, so sessions in RESP3 use separate
//! connections. These are created when the first such session needs one. The same is true for
//! sessions with CLIENT NO-TOUCH. The common combinations have a row of shortcuts from slot to
//! connection.

use crate::engine::core::{Flags, Session};
use crate::ids::SessionId;
use crate::resp::Protocol;
use crate::slots::SLOT_COUNT;

/// The properties, besides the slot, that select one of the connections to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lane {
    pub(crate) database: u16,
    pub(crate) protocol: Protocol,
    /// CLIENT NO-TOUCH is on: requests do not count as accesses to their keys.
    pub(crate) no_touch: bool,
    /// The session that uses tracking and therefore has its own connections, if any.
    pub(crate) tracker: Option<SessionId>,
    /// The user that the server sees: the user's index plus 1, or 0 for the proxy itself. See
    /// [`crate::engine::core::servers::user`].
    pub(crate) user: u16,
    /// That user cannot leave its database; see [`Login::Confined`].
    pub(crate) is_confined: bool,
    /// For a [heavy](crate::engine::core::servers::heavy) session, the time before which the twins
    /// that it uses were ready. Otherwise 0.
    pub(crate) heavy_us: u64,
}

/// As whom a server runs a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Login {
    #[default]
    Proxy,
    /// A server user with the rules of the session's user.
    User,
    /// The same, without the commands that reach other databases.
    Confined,
}

/// A session's row of shortcuts: its start in the table of all shortcuts. A session without
/// shortcuts has a number past the table's end, so one comparison tells whether there is a
/// shortcut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Row(pub(crate) u16);

impl Row {
    /// The number of rows: database 0 in each protocol.
    pub(crate) const COUNT: usize = 2;

    /// No row: every request is routed without a shortcut.
    pub(crate) const NONE: Self = Self((Self::COUNT * SLOT_COUNT) as u16);
}

impl Lane {
    /// The lane of the proxy's own requests, with replies in RESP2.
    pub(crate) fn own(database: u16) -> Self {
        Self {
            database,
            protocol: Protocol::Resp2,
            no_touch: false,
            tracker: None,
            user: 0,
            is_confined: false,
            heavy_us: 0,
        }
    }

    /// The same lane with a login for the user with this index.
    #[inline]
    pub(crate) fn with_login(self, login: Login, user: u16) -> Self {
        let user = if login == Login::Proxy { 0 } else { user + 1 };
        Self { user, is_confined: login == Login::Confined, ..self }
    }

    /// The index of the lane's table among a server's tables of shared connections.
    #[inline]
    pub(crate) fn table(self) -> usize {
        let login = 2 * usize::from(self.user) + usize::from(self.is_confined);
        self.protocol as usize + 2 * usize::from(self.no_touch) + 8 * login
    }

    /// The index of the table with the twins of those connections.
    pub(crate) fn table_of_twins(self) -> usize {
        self.table() + 4
    }

    /// The row of shortcuts for all sessions with this lane.
    #[inline]
    pub(crate) fn row(self) -> Row {
        match self {
            Self {
                database: 0,
                protocol,
                no_touch: false,
                tracker: None,
                user: 0,
                is_confined: _,
                heavy_us: 0,
            } => Row(protocol as u16 * SLOT_COUNT as u16),
            _ => Row::NONE,
        }
    }
}

impl Session {
    #[inline]
    pub(crate) fn lane(&self) -> Lane {
        Lane {
            database: self.database,
            protocol: self.protocol,
            no_touch: self.flags.contains(Flags::NO_TOUCH),
            tracker: self.tracker(),
            user: if self.flags.contains(Flags::AS_USER) { self.user + 1 } else { 0 },
            is_confined: self.flags.contains(Flags::CONFINED),
            heavy_us: self.heavy.chosen_us,
        }
    }

    /// That of its requests in flight.
    pub(crate) fn login(&self) -> Login {
        match self.flags.contains(Flags::AS_USER) {
            true if self.flags.contains(Flags::CONFINED) => Login::Confined,
            true => Login::User,
            false => Login::Proxy,
        }
    }

    /// Switches to another database.
    pub(crate) fn select(&mut self, database: u16) {
        self.database = database;
        self.choose_row();
    }

    /// Sets where reads go. `Some(true)` (READONLY) allows replicas and `Some(false)` (READWRITE)
    /// requires masters, whatever the settings say. `None` follows the settings.
    pub(crate) fn read_from_replicas(&mut self, replicas: Option<bool>) {
        for (flag, set) in
            [(Flags::READS_REPLICAS, Some(true)), (Flags::READS_MASTERS, Some(false))]
        {
            self.flags.remove(flag);
            if replicas == set {
                self.flags.insert(flag);
            }
        }
        self.choose_row();
    }

    /// Selects the row again after the lane may have changed. Shortcuts lead to masters.
    pub(crate) fn choose_row(&mut self) {
        self.row = match self.flags.contains(Flags::READS_REPLICAS) {
            true => Row::NONE,
            false => self.lane().row(),
        };
    }

    /// Sets CLIENT NO-TOUCH: whether the following requests count as accesses to their keys.
    pub(crate) fn leave_untouched(&mut self, on: bool) {
        if on {
            self.flags.insert(Flags::NO_TOUCH);
        } else {
            self.flags.remove(Flags::NO_TOUCH);
        }
        self.choose_row();
    }

    /// Switches to another protocol.
    pub(crate) fn speak(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.choose_row();
        self.set_subscribed(self.is_subscribed());
    }

    /// Records whether it is subscribed to anything. In RESP2 it may then run only a few commands.
    pub(crate) fn set_subscribed(&mut self, is_subscribed: bool) {
        self.flags.set(Flags::SUBSCRIBED, is_subscribed);
        self.flags.set(Flags::SUBSCRIBED_RESP2, is_subscribed && self.protocol == Protocol::Resp2);
    }
}
