//! Recovery after a panic.

use super::*;

#[test]
fn a_fault_closes_its_client_and_fails_the_requests_of_others_in_flight() {
    let mut rig = Rig::new(settings());
    let culprit = rig.engine.on_client_open(2, None);
    rig.ask(GET);
    assert_eq!(rig.engine.recover(Some(culprit)), Ok(true));
    assert!(rig.replies().contains("the command may have run: internal error in the proxy"));
    assert_eq!(rig.serve(), [Effect::CloseClient { session: culprit }]);
    rig.engine.on_client_closed(culprit);
    rig.to(1_000_000);
    rig.serve();
    rig.ask(GET);
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n");
}

#[test]
fn a_client_whose_reply_was_taken_and_not_passed_on_is_the_one_that_is_closed() {
    let mut rig = Rig::new(settings());
    rig.ask(GET);
    let backend = rig.backend("a:1", 0);
    rig.engine.core.backends[backend].in_flight.pop_front();
    assert_eq!(rig.engine.recover(None), Ok(true));
    assert!(rig.serve().contains(&Effect::CloseClient { session: rig.session }));
}

#[test]
fn a_restarted_engine_keeps_its_topology_and_forgets_earlier_sessions() {
    let mut rig = Rig::new(settings());
    rig.ask(GET);
    let (session, backend) = (rig.session, rig.backend("a:1", 0));
    rig.engine.restart();
    rig.serve();
    assert_eq!(rig.engine.sessions(), 0);
    rig.engine.on_client_bytes(session, b"PING\r\n");
    rig.engine.on_backend_bytes(backend, b"$1\r\nx\r\n");
    rig.engine.on_client_closed(session);
    rig.engine.on_backend_closed(backend, "closed");
    rig.session = rig.engine.on_client_open(2, None);
    assert_ne!(rig.session, session);
    rig.ask(GET);
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n");
    rig.engine.audit().expect("healthy");
}

#[test]
fn a_shared_request_is_sent_again_if_a_fault_prevented_sending_it() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    let culprit = rig.engine.on_client_open(2, None);
    rig.run("KIND.GET k");
    // The request was recorded as sent, but was not sent.
    rig.engine.core.backends[backend].in_flight.clear();
    assert!(rig.engine.audit().is_err());
    assert_eq!(rig.engine.recover(Some(culprit)), Ok(true));
    rig.serve();
    rig.to(1_000_000);
    rig.serve();
    rig.run("KIND.GET k");
    let asked = rig.words(backend);
    assert!(asked.contains("COMMAND $4 INFO $8 kind.get"), "{asked}");
}
