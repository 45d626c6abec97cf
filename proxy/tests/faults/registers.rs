//! Values that several operators read and write in parallel, with their histories.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::register::{RegisterOperation, RegisterSpecification};

/// Orders the calls and the replies of all operators.
#[derive(Debug, Default)]
pub struct Clock(AtomicU64);

impl Clock {
    /// The current time. No two calls return the same value.
    pub fn now(&self) -> u64 {
        self.0.fetch_add(1, SeqCst)
    }
}

/// A value with its history in a round.
#[derive(Debug, Default)]
pub struct Register {
    history: Mutex<Vec<Operation>>,
}

#[derive(Debug, Clone, Copy)]
struct Operation {
    what: RegisterOperation<u64>,
    called: u64,
    answered: u64,
}

impl Register {
    /// Records that `value` was read between two times.
    pub fn read(&self, value: u64, called: u64, answered: u64) {
        self.add(Operation { what: RegisterOperation::Read(Some(value)), called, answered });
    }

    /// Records that `value` was written between two times.
    pub fn wrote(&self, value: u64, called: u64, answered: u64) {
        self.add(Operation { what: RegisterOperation::Write(value), called, answered });
    }

    fn add(&self, operation: Operation) {
        self.history.lock().push(operation);
    }

    /// The length of the history.
    pub fn len(&self) -> usize {
        self.history.lock().len()
    }

    /// Whether the history is linearizable: an order of the operations, each between its call and
    /// its reply, explains all results. The initial value is 0.
    pub fn is_linearizable(&self) -> bool {
        let history = self.history.lock();
        let mut events = Vec::with_capacity(2 * history.len());
        for (process, operation) in history.iter().enumerate() {
            events.push((operation.called, process, Action::Call(operation.what)));
            events.push((operation.answered, process, Action::Response(operation.what)));
        }
        events.sort_by_key(|(at, _, _)| *at);
        let actions = events.into_iter().map(|(_, process, action)| (process, action)).collect();
        WGLChecker::<RegisterSpecification<u64>>::is_linearizable(History::from_actions(actions))
    }
}

#[test]
fn a_read_of_a_value_that_was_overwritten_before_it_began_is_detected() {
    let (fresh, stale) = (Register::default(), Register::default());
    for register in [&fresh, &stale] {
        register.wrote(1, 0, 1);
        register.wrote(2, 2, 4);
        register.read(1, 3, 5);
    }
    fresh.read(2, 6, 7);
    stale.read(1, 6, 7);
    assert!(fresh.is_linearizable());
    assert!(!stale.is_linearizable());
}
