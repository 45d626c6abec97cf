//! Single situations of publish and subscribe. [`model`] has random histories.

mod model;
mod notifications;

use super::*;
use backend::Role;

const TO_B: SlotState = SlotState::Preparing { from: GroupIndex(0), to: GroupIndex(1) };
const AT_B: SlotState = SlotState::Stable(GroupIndex(1));

impl Rig {
    /// The connection that is subscribed for all sessions.
    fn feed(&self, address: &str) -> BackendId {
        let mut found = self.engine.core.backends.iter().filter(|(_, backend)| {
            &*backend.address == address && backend.role == Role::Subscriber && !backend.retired
        });
        found.next().expect("a subscriber connection").0
    }

    /// Sends a message on a server's subscriber connection.
    fn say(&mut self, address: &str, bytes: &str) {
        let feed = self.feed(address);
        self.engine.on_backend_bytes(feed, bytes.replace(' ', "\r\n").as_bytes());
        self.engine.finish_turn();
    }

    fn told(&mut self, address: &str) -> String {
        let feed = self.feed(address);
        String::from_utf8(self.sent(feed)).expect("text").replace("\r\n", " ")
    }

    /// The requests to the server at the next time at which anything is due.
    fn told_next(&mut self) -> String {
        let due = self.engine.next_deadline().expect("a timer");
        self.to(due);
        self.told("a:1")
    }

    fn heard(&mut self) -> String {
        self.replies().replace("\r\n", " ")
    }
}

const SUBSCRIBE: &str = "*2 $9 SUBSCRIBE $1 k ";
const ASKED: &str = "*2 $9 subscribe $1 k ";
const CONFIRMED: &str = "*3 $9 subscribe $1 k :1 ";
const LEFT: &str = "*2 $11 unsubscribe $1 k ";
const LEAVES: &str = "*3 $11 unsubscribe $1 k :0 ";

fn message(number: u32) -> String {
    format!("*3 $7 message $1 k $1 {number} ")
}

/// A session that is subscribed to `k`, on the server `a:1`.
fn subscribed() -> Rig {
    let mut rig = Rig::new(settings());
    rig.ask(SUBSCRIBE);
    rig.serve();
    assert_eq!(rig.told("a:1"), ASKED);
    rig.say("a:1", CONFIRMED);
    assert_eq!(rig.heard(), CONFIRMED);
    rig
}

#[test]
fn a_confirmation_follows_those_of_the_servers_and_the_next_request_waits_for_it() {
    let mut rig = Rig::new(settings());
    rig.ask(&format!("{SUBSCRIBE}*1 $4 PING "));
    rig.serve();
    assert_eq!(rig.heard(), "");
    rig.say("a:1", CONFIRMED);
    rig.serve();
    assert_eq!(rig.heard(), format!("{CONFIRMED}*2 $4 pong $0  "));
    rig.engine.audit().expect("healthy");
}

#[test]
fn no_message_follows_the_reply_to_quit() {
    let mut rig = subscribed();
    rig.ask("*1 $4 QUIT ");
    rig.say("a:1", &message(1));
    assert_eq!(rig.heard(), "+OK ");
}

#[test]
fn subscriptions_do_not_wait_for_each_other_and_are_confirmed_in_their_order() {
    let mut rig = Rig::new(settings());
    let other = |text: &str| text.replace("$1 k", "$1 x");
    rig.ask(&format!("{SUBSCRIBE}{}*1 $4 PING ", other(SUBSCRIBE)));
    rig.serve();
    assert_eq!(rig.told("a:1"), format!("{ASKED}{}", other(ASKED)), "both are on their way");
    rig.engine.audit().expect("healthy");
    rig.say("a:1", CONFIRMED);
    assert_eq!(rig.heard(), CONFIRMED);
    rig.say("a:1", &other(CONFIRMED));
    rig.serve();
    assert_eq!(rig.heard(), format!("{}*2 $4 pong $0  ", other(CONFIRMED).replace(":1", ":2")));
    rig.engine.audit().expect("healthy");
}

#[test]
fn messages_that_come_before_the_confirmation_follow_it() {
    // k is on b:1, x on a:1.
    let mut rig = several::two_servers();
    let other = |text: &str| text.replace("$1 k", "$1 x");
    rig.ask(&format!("{SUBSCRIBE}{}", other(SUBSCRIBE)));
    rig.serve();
    // The message belongs to an earlier subscription and is not for this client.
    rig.say("a:1", &other(&message(0)));
    rig.say("a:1", &format!("{}{}", other(CONFIRMED), other(&message(1))));
    assert_eq!(rig.heard(), "", "the first channel has to be confirmed first");
    rig.say("b:1", CONFIRMED);
    let confirmed = other(CONFIRMED).replace(":1", ":2");
    assert_eq!(rig.heard(), format!("{CONFIRMED}{confirmed}{}", other(&message(1))));
    rig.engine.audit().expect("healthy");
}

/// The note that tells the server that the channel has two subscribers, and the server's reply to
/// it.
const TWO: &str = "$37 __codis_subscribers__:c:1:k:2:token:0 ";

#[test]
fn a_second_subscriber_does_not_wait_and_the_server_learns_that_there_are_two() {
    let mut rig = subscribed();
    rig.session = rig.engine.on_client_open(2, None);
    rig.ask(SUBSCRIBE);
    rig.serve();
    assert_eq!(rig.told("a:1"), format!("*2 $9 subscribe {TWO}"));
    assert_eq!(rig.heard(), CONFIRMED);
    rig.say("a:1", &message(1));
    assert_eq!(rig.heard(), message(1));
}

#[test]
fn a_server_is_told_when_the_last_session_has_gone() {
    let mut rig = subscribed();
    let first = rig.session;
    rig.session = rig.engine.on_client_open(2, None);
    rig.ask(SUBSCRIBE);
    rig.told("a:1");
    rig.engine.on_client_closed(first);
    rig.serve();
    assert_eq!(rig.told("a:1"), "", "the server has yet to answer");
    rig.say("a:1", &format!("*3 $9 subscribe {TWO}:2 "));
    assert_eq!(rig.told("a:1"), format!("*2 $11 unsubscribe {TWO}"));
    rig.engine.on_client_closed(rig.session);
    assert_eq!(rig.told("a:1"), LEFT);
    rig.say("a:1", &format!("*3 $11 unsubscribe {TWO}:1 "));
    rig.say("a:1", LEAVES);
    assert!(rig.engine.pubsub.is_idle());
    assert_eq!(rig.engine.sessions(), 0);
}

#[test]
fn a_servers_refusal_goes_to_the_client_and_the_session_continues() {
    let mut rig = Rig::new(settings());
    rig.ask(&format!("{SUBSCRIBE}*1 $4 PING "));
    rig.serve();
    rig.say("a:1", "-NOPERM\u{a0}no ");
    rig.serve();
    assert_eq!(rig.heard(), "-NOPERM\u{a0}no +PONG ");
    assert!(rig.engine.pubsub.is_idle());
}

#[test]
fn a_message_that_arrives_in_pieces_is_delivered_whole_and_never_inside_a_reply() {
    let mut rig = subscribed();
    let feed = rig.feed("a:1");
    let text = message(1).replace(' ', "\r\n");
    for byte in text.as_bytes() {
        rig.engine.on_backend_bytes(feed, &[*byte]);
    }
    assert_eq!(rig.heard(), message(1));
    let large = "x".repeat(100_000);
    rig.say("a:1", &format!("*3 $7 message $1 k $100000 {large} "));
    assert_eq!(rig.heard().len(), 100_000 + "*3 $7 message $1 k $100000  ".len());
}

#[test]
fn a_lost_connection_is_reopened_and_resubscribed_without_clients_noticing() {
    let mut rig = subscribed();
    let feed = rig.feed("a:1");
    rig.engine.on_backend_closed(feed, "gone");
    rig.to(1_000_000);
    rig.serve();
    assert_eq!(rig.told("a:1"), ASKED);
    rig.say("a:1", CONFIRMED);
    assert_eq!(rig.heard(), "");
    rig.say("a:1", &message(1));
    assert_eq!(rig.heard(), message(1));
    assert_eq!(rig.engine.stats().pubsub.reconnects, 1);
}

#[test]
fn a_reconnect_is_counted_after_the_counters_were_reset() {
    let mut rig = subscribed();
    rig.engine.reset_stats();
    let feed = rig.feed("a:1");
    rig.engine.on_backend_closed(feed, "gone");
    rig.to(1_000_000);
    rig.serve();
    assert_eq!(rig.engine.stats().pubsub.reconnects, 1);
}

#[test]
fn refused_subscriptions_are_tried_again_until_they_are_confirmed_even_if_the_server_dies() {
    let mut rig = subscribed();
    let feed = rig.feed("a:1");
    rig.engine.on_backend_closed(feed, "gone");
    rig.to(1_000_000);
    rig.serve();
    assert_eq!(rig.told("a:1"), ASKED);
    rig.say("a:1", "-OOM\u{a0}command\u{a0}not\u{a0}allowed ");
    rig.engine.on_backend_closed(feed, "gone");
    rig.to(1_200_000);
    assert_ne!(rig.engine.pubsub.due_us(), u64::MAX, "the server has not accepted it");
    rig.serve();
    assert_eq!(rig.told("a:1"), ASKED);
    rig.say("a:1", CONFIRMED);
    rig.to(10_000_000);
    assert_eq!(rig.engine.pubsub.due_us(), u64::MAX);
}

#[test]
fn a_subscription_that_a_server_refuses_is_shown_and_retried_until_it_is_accepted() {
    let mut rig = subscribed();
    let feed = rig.feed("a:1");
    rig.engine.on_backend_closed(feed, "gone");
    rig.to(1_000_000);
    rig.serve();
    assert_eq!(rig.told("a:1"), ASKED);
    for _ in 0..20 {
        rig.say("a:1", "-OOM\u{a0}command\u{a0}not\u{a0}allowed ");
        assert_eq!(rig.engine.stats().pubsub.refused, 1);
        let since = rig.engine.core.now_us;
        let mut told = String::new();
        while told.is_empty() {
            told = rig.told_next();
            assert!(
                rig.engine.core.now_us - since < 6_000_000,
                "the pauses grow, but not for ever"
            );
        }
        assert_eq!(told, ASKED);
    }
    rig.say("a:1", CONFIRMED);
    assert_eq!(rig.engine.stats().pubsub.refused, 0);
    assert!((0..20).all(|_| rig.told_next().is_empty()), "nothing is left to be asked");
    rig.say("a:1", &message(1));
    assert_eq!(rig.heard(), message(1));
    rig.engine.audit().expect("healthy");
}

#[test]
fn pings_detect_the_connection_of_a_frozen_server() {
    let mut settings = settings();
    settings.ping_us = 500_000;
    let mut rig = Rig::new(settings);
    rig.ask(SUBSCRIBE);
    rig.serve();
    rig.told("a:1");
    rig.say("a:1", CONFIRMED);
    rig.to(600_000);
    assert_eq!(rig.told("a:1"), "*1 $4 PING ");
    rig.say("a:1", "*2 $4 pong $0  ");
    rig.to(1_200_000);
    assert_eq!(rig.told("a:1"), "*1 $4 PING ");
    let feed = rig.feed("a:1");
    rig.to(2_500_000);
    assert_eq!(rig.engine.core.backends[feed].counters.timeouts, 1);
}

#[test]
fn an_epoch_settles_when_the_master_that_a_slot_moves_to_has_confirmed_its_channels() {
    let mut rig = subscribed();
    assert_eq!(rig.change(2, &[("k", TO_B)]), [0; 0]);
    assert_eq!(rig.told("b:1"), ASKED);
    rig.say("b:1", CONFIRMED);
    assert_eq!(rig.settled(), [2]);
    assert_eq!(rig.heard(), "");
}

#[test]
fn a_master_that_does_not_confirm_delays_an_epoch_for_a_second() {
    let mut rig = subscribed();
    assert_eq!(rig.change(2, &[("k", TO_B)]), [0; 0]);
    rig.to(900_000);
    assert_eq!(rig.settled(), [0; 0]);
    rig.to(1_000_000);
    assert_eq!(rig.settled(), [2]);
}

#[test]
fn messages_of_the_new_master_wait_for_those_of_the_old_one() {
    let mut rig = subscribed();
    rig.change(2, &[("k", TO_B)]);
    rig.say("b:1", CONFIRMED);
    // Another proxy has passed the barrier before this one has received the topology.
    rig.say("b:1", &message(2));
    assert_eq!(rig.heard(), "");
    rig.change(3, &[("k", AT_B)]);
    assert_eq!(rig.told("a:1"), format!("{LEFT}*1 $4 PING "));
    rig.say("b:1", &message(3));
    rig.say("a:1", &message(1));
    assert_eq!(rig.heard(), message(1));
    rig.say("a:1", &format!("{LEAVES}+PONG "));
    assert_eq!(rig.heard(), format!("{}{}", message(2), message(3)));
    rig.say("b:1", &message(4));
    assert_eq!(rig.heard(), message(4));
}

#[test]
fn a_master_that_has_given_away_its_last_slot_is_listened_to_until_all_its_messages_are_here() {
    // k is on b:1.
    let mut rig = several::two_servers();
    rig.ask(SUBSCRIBE);
    rig.serve();
    rig.told("b:1");
    rig.say("b:1", CONFIRMED);
    assert_eq!(rig.heard(), CONFIRMED);
    let feed = rig.feed("b:1");
    // The topology has no group without slots.
    rig.install("a:1", &[]);
    assert_eq!(rig.sent(feed), b"*1\r\n$4\r\nPING\r\n".repeat(2));
    rig.say("a:1", &format!("{CONFIRMED}{}", message(2)));
    assert_eq!(rig.heard(), "");
    let last = format!("{}{}", message(1), "*2 $4 pong $0  ".repeat(2)).replace(' ', "\r\n");
    rig.engine.on_backend_bytes(feed, last.as_bytes());
    assert_eq!(rig.heard(), format!("{}{}", message(1), message(2)));
    rig.serve();
    assert!(!rig.engine.core.backends.contains(feed), "it is not needed any more");
    rig.engine.audit().expect("healthy");
}

#[test]
fn an_old_master_that_is_lost_is_not_waited_for() {
    let mut rig = subscribed();
    rig.change(2, &[("k", TO_B)]);
    rig.say("b:1", CONFIRMED);
    rig.change(3, &[("k", AT_B)]);
    rig.say("b:1", &message(1));
    let feed = rig.feed("a:1");
    rig.engine.on_backend_closed(feed, "gone");
    assert_eq!(rig.heard(), message(1));
}

#[test]
fn a_master_that_becomes_a_replica_is_not_listened_to_any_more() {
    let mut rig = subscribed();
    let feed = rig.feed("a:1");
    rig.install("b:1", &["a:1"]);
    assert_eq!(rig.told("b:1"), ASKED);
    rig.say("b:1", CONFIRMED);
    rig.say("b:1", &message(1));
    // It may repeat the messages of its new master.
    if rig.engine.core.backends.contains(feed) {
        let repeated = message(1).replace(' ', "\r\n");
        rig.engine.on_backend_bytes(feed, repeated.as_bytes());
    }
    assert_eq!(rig.heard(), message(1));
}

#[test]
fn a_publish_waits_with_its_slot_and_goes_to_the_master_that_it_moves_to() {
    let mut rig = Rig::new(settings());
    let publish = "*3 $7 PUBLISH $1 k $1 m ";
    rig.change(2, &[("k", TO_B)]);
    rig.ask(publish);
    rig.serve();
    rig.change(3, &[("k", AT_B)]);
    rig.serve();
    let b = rig.backend("b:1", 0);
    assert_eq!(rig.sent(b), publish.replace(' ', "\r\n").as_bytes());
}
