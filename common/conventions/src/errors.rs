//! The errors with which a proxy answers when a server or a slot cannot serve a request.
//!
//! Clients see only their text, so it is made and recognised from one table. The words never
//! change: programs must understand the proxies of other releases.

use std::fmt::Display;

/// Why a proxy has failed a request. A later attempt may succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// The server accepts no requests. The detail says why.
    ServerDown,
    /// The connection was lost after the request was sent. The detail says why.
    ConnectionLost,
    /// The connection was lost before the server ran its part of a transaction.
    PartNotRun,
    /// No group has the slot.
    SlotOffline,
    /// The slot moves in a way that the proxy cannot follow.
    SlotMoving,
    /// Too few replicas have confirmed a write in time. The detail says how many.
    TooFewAcks,
    /// The master could not say whether its replicas have a write. The detail says why.
    AcksUnknown,
}

use ErrorClass as Class;

const SERVER: &str = "ERR backend ";
const SLOT: &str = "ERR slot ";
const WRITE: &str = "NOREPLICAS The write is on the master ";

/// What an error of each kind counts as if its words are those of another release. Nothing shows
/// that a request to a server has not run, so it may have.
const OF_OTHER_RELEASES: [Class; 3] =
    [Class::ConnectionLost, Class::SlotMoving, Class::AcksUnknown];

impl ErrorClass {
    const ALL: [Self; 7] = [
        Self::ServerDown,
        Self::ConnectionLost,
        Self::PartNotRun,
        Self::SlotOffline,
        Self::SlotMoving,
        Self::TooFewAcks,
        Self::AcksUnknown,
    ];

    /// The words before and after the subject.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::ServerDown => (SERVER, " is down: "),
            Self::ConnectionLost => {
                (SERVER, ": connection lost before the reply arrived, the command may have run: ")
            }
            Self::PartNotRun => {
                (SERVER, ": connection lost before it ran its part of the transaction")
            }
            Self::SlotOffline => (SLOT, " is offline: no group serves it"),
            Self::SlotMoving => (
                SLOT,
                " is moving between groups, and this proxy cannot follow the move: set \
                 migrate_from to empty once its keys have moved",
            ),
            Self::TooFewAcks => (WRITE, " only, or on too few replicas: "),
            Self::AcksUnknown => (WRITE, ", and its replicas may not have it: "),
        }
    }

    /// The text of the error. `subject` is a server's address or a slot. `detail` is empty for
    /// classes that have none.
    #[must_use]
    pub fn text(self, subject: impl Display, detail: impl Display) -> String {
        let (before, after) = self.words();
        format!("{before}{subject}{after}{detail}")
    }

    /// The class of an error's text, which has no leading `-`. `None` for all other errors, such as
    /// those of servers.
    #[must_use]
    pub fn of(error: &str) -> Option<Self> {
        let rest = |class: &Self| error.strip_prefix(class.words().0);
        // The words must follow the subject at once, because a detail may quote another error.
        let fits = |class: &Self| {
            let subject = rest(class).and_then(|rest| rest.split_once(class.words().1));
            subject.is_some_and(|(subject, _)| !subject.contains(": "))
        };
        let known = Self::ALL.into_iter().find(fits);
        known.or_else(|| OF_OTHER_RELEASES.into_iter().find(|class| rest(class).is_some()))
    }

    /// Whether the request may have changed data, so that repeating it may do so twice.
    #[must_use]
    pub fn may_have_run(self) -> bool {
        matches!(self, Self::ConnectionLost | Self::TooFewAcks | Self::AcksUnknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_words_of_release_0_2() {
        let expected = [
            "ERR backend 7 is down: why",
            "ERR backend 7: connection lost before the reply arrived, the command may have run: \
             why",
            "ERR backend 7: connection lost before it ran its part of the transaction",
            "ERR slot 7 is offline: no group serves it",
            "ERR slot 7 is moving between groups, and this proxy cannot follow the move: set \
             migrate_from to empty once its keys have moved",
            "NOREPLICAS The write is on the master 7 only, or on too few replicas: why",
            "NOREPLICAS The write is on the master 7, and its replicas may not have it: why",
        ];
        for (class, expected) in Class::ALL.into_iter().zip(expected) {
            assert_eq!(class.text(7, if expected.ends_with("why") { "why" } else { "" }), expected);
        }
    }

    #[test]
    fn a_class_is_recognised_whatever_its_detail_quotes() {
        for (class, quoted) in Class::ALL.into_iter().flat_map(|a| Class::ALL.map(|b| (a, b))) {
            let error = class.text("[::1]:6379", quoted.text("b:2", "why"));
            assert_eq!(Class::of(&error), Some(class), "{error}");
        }
    }

    #[test]
    fn errors_of_release_0_1_and_of_servers_are_understood() {
        let lost = "ERR backend a:1: connection lost before the reply came, the command may have \
                    run: b:2 is down: reset";
        for (error, may_have_run) in [
            (lost, Some(true)),
            ("ERR backend a:1 is down: the command may have run", Some(false)),
            ("ERR slot 7 is moving between groups, and this proxy was not told how", Some(false)),
            ("NOREPLICAS Not enough good replicas to write.", None),
            ("ERR the script says that it may have run", None),
        ] {
            assert_eq!(Class::of(error).map(Class::may_have_run), may_have_run, "{error}");
        }
    }
}
