//! Sessions with large values use other connections, and keep their order.

use super::*;

impl Rig {
    fn twin(&self) -> Option<BackendId> {
        let mut all = self.engine.core.backends.iter();
        all.find(|(_, backend)| backend.is_twin && !backend.retired).map(|(id, _)| id)
    }

    /// Lets a millisecond pass, and sends a GET. Returns its connection, unless it waits.
    fn get(&mut self) -> Option<BackendId> {
        self.to(self.engine.core.now_us + 1000);
        self.runs(&["GET k"]);
        let all: Vec<BackendId> = self.engine.core.backends.iter().map(|(id, _)| id).collect();
        all.into_iter().find(|backend| !self.sent(*backend).is_empty())
    }

    fn answer_with(&mut self, backend: BackendId, bytes: usize) {
        let reply = bulk(&"v".repeat(bytes));
        self.says(backend, &reply);
        assert!(self.replies() == reply);
    }

    /// Reads a value, and returns the connection that was used.
    fn reads(&mut self, bytes: usize) -> BackendId {
        let backend = self.get().expect("it is sent");
        self.answer_with(backend, bytes);
        self.engine.audit().expect("healthy");
        backend
    }
}

const LARGE: usize = 100_000;

/// A session that uses the twin. Returns the ordinary connection and the twin.
fn heavy() -> (Rig, BackendId, BackendId) {
    let mut rig = Rig::new(settings());
    let ordinary = rig.backend("a:1", 0);
    assert_eq!([LARGE; 3].map(|bytes| rig.reads(bytes)), [ordinary; 3]);
    let twin = rig.twin().expect("the third request has made it");
    assert_eq!(rig.reads(LARGE), twin);
    (rig, ordinary, twin)
}

#[test]
fn other_sessions_keep_the_ordinary_connection() {
    let (mut rig, ordinary, twin) = heavy();
    assert_eq!(rig.get(), Some(twin));
    rig.session = rig.engine.on_client_open(2, None);
    assert_eq!(rig.reads(10), ordinary);
}

#[test]
fn rare_large_values_make_no_twin() {
    let mut rig = Rig::new(settings());
    for number in 0..200 {
        rig.reads(if number % 40 == 0 { LARGE } else { 10 });
    }
    assert_eq!(rig.twin(), None);
}

#[test]
fn large_requests_count_too() {
    let mut rig = Rig::new(settings());
    let ordinary = rig.backend("a:1", 0);
    for _ in 0..2 {
        let set = request(&format!("SET k {}", "v".repeat(LARGE)));
        set.chunks(16_000).for_each(|piece| rig.engine.on_client_bytes(rig.session, piece));
        assert!(rig.sent(ordinary) == set);
        rig.says(ordinary, "+OK\r\n");
        assert_eq!(rig.replies(), "+OK\r\n");
    }
    assert_eq!(rig.reads(10), ordinary);
    assert_eq!(Some(rig.reads(10)), rig.twin());
}

#[test]
fn a_session_returns_once_its_values_are_small_and_it_has_nothing_in_flight() {
    let (mut rig, ordinary, twin) = heavy();
    assert_eq!(rig.get(), Some(twin));
    for _ in 0..100 {
        assert_eq!(rig.get(), Some(twin));
        rig.answer_with(twin, 10);
    }
    rig.answer_with(twin, 10);
    assert_eq!(rig.get(), Some(ordinary));
}

#[test]
fn a_session_that_never_pauses_waits_once_for_its_replies_before_it_changes_over() {
    let mut rig = Rig::new(settings());
    let ordinary = rig.backend("a:1", 0);
    assert_eq!([LARGE; 2].map(|bytes| rig.reads(bytes)), [ordinary; 2]);
    assert_eq!(rig.get(), Some(ordinary));
    let twin = rig.twin().expect("it is ready");
    assert_eq!(rig.get(), Some(ordinary), "it must not overtake the request before");
    rig.answer_with(ordinary, LARGE);
    rig.to(rig.engine.core.now_us + 100_000);
    assert_eq!(rig.get(), None);
    rig.answer_with(ordinary, LARGE);
    rig.serve();
    assert_eq!(rig.words(twin), GET);
    assert_eq!(rig.get(), Some(twin));
}

#[test]
fn a_twin_that_is_lost_or_refused_fails_no_later_request() {
    let (mut rig, ordinary, twin) = heavy();
    rig.engine.on_backend_closed(twin, "reset");
    assert_eq!((rig.reads(LARGE), rig.twin()), (ordinary, None));
    rig.to(rig.engine.core.now_us + 5_000_000);
    rig.fence = "-ERR max number of clients reached\r\n".into();
    assert_eq!([LARGE; 3].map(|bytes| rig.reads(bytes)), [ordinary; 3]);
    assert_eq!(rig.engine.core.backends.len(), 1);
    rig.to(rig.engine.core.now_us + 5_000_000);
    rig.fence = "$-1\r\n".into();
    assert_eq!(rig.reads(LARGE), ordinary);
    assert_eq!(Some(rig.reads(LARGE)), rig.twin());
}
