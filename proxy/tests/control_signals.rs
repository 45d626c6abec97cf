//! Tests the control plane with real signals. Signals go to the whole process, so this test is the
//! only one in its program.

use codis_dataplane::config::ProxyConfig;
use codis_dataplane::ids::Id;
use codis_dataplane::messages::{ControlMessage, ShardGone, ShardMailbox, ShardMessage};
use codis_dataplane::topology::Topology;
use codis_proxy::control::{Control, Exit, Facts, Log, Signals, Source, run};
use codis_proxy::logging::Level;
use codis_proxy::successor::Handover;
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// A shard that forwards the messages that it gets.
struct Shard(Sender<ShardMessage>);

impl ShardMailbox for Shard {
    fn send(&self, message: ShardMessage) -> Result<(), ShardGone> {
        self.0.send(message).map_err(|_| ShardGone)
    }
}

/// A log that reports when it is reopened.
struct Reopened(Mutex<Sender<()>>);

impl Log for Reopened {
    fn reopen(&self) {
        let _ = self.0.lock().send(());
    }

    fn set_level(&self, _: Level) {}

    fn lost_lines(&self) -> u64 {
        0
    }
}

/// The next message. It arrives unless something hangs.
fn next<T>(receiver: &Receiver<T>) -> T {
    receiver.recv_timeout(Duration::from_secs(60)).expect("it comes")
}

#[test]
fn a_hangup_reopens_the_log_and_a_term_drains_the_shards() {
    let (shard, messages) = channel();
    let (reopened, reopens) = channel();
    let (to_control, inbox) = tokio::sync::mpsc::unbounded_channel();
    let admin = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = admin.local_addr().expect("a bound socket");
    let control = Control {
        shards: vec![Box::new(Shard(shard))],
        inbox,
        config: Arc::new(ProxyConfig::default()),
        topology: Arc::new(Topology::offline()),
        admin,
        log: Box::new(Reopened(Mutex::new(reopened))),
        facts: Facts::gather(address, "127.0.0.1:19000", (2, "io_uring"), None),
        link: None,
        source: Source::fixed(ProxyConfig::default()),
        handover: Handover::default(),
    };
    let signals = Signals::watch().expect("signals can be watched");
    let control = std::thread::spawn(move || run(control, signals));
    // A reply to a lookup shows that the loop runs, and that signals are already handled.
    let backend = Id::from_bits(1 << 32).expect("a name");
    let resolve = ControlMessage::Resolve { shard: 0, backend, address: "127.0.0.1:1".into() };
    to_control.send(resolve).expect("the control plane runs");
    assert!(matches!(next(&messages), ShardMessage::Resolved { result: Ok(_), .. }));

    kill_process(getpid(), Signal::HUP).expect("a signal to ourselves");
    next(&reopens);
    kill_process(getpid(), Signal::TERM).expect("a signal to ourselves");
    assert!(matches!(next(&messages), ShardMessage::View(_)), "clients are told where to go");
    assert!(matches!(next(&messages), ShardMessage::Drain(_)));
    to_control.send(ControlMessage::Drained { shard: 0 }).expect("the control plane runs");
    assert!(matches!(next(&messages), ShardMessage::Stop));
    assert_eq!(control.join().expect("no panic"), Exit::Drained);
    assert!(TcpStream::connect(address).is_err(), "the admin pages are gone");
}
