//! Checks that both drivers behave in the same way.

use super::uring::RingConfig;
use super::*;
use crate::engine::Segment;
use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

const SMALL: RingConfig =
    RingConfig { submissions: 8, completions: 64, buffers: 4, buffer_bytes: 1024 };

const FIRST: u64 = 1 << 32;
const SECOND: u64 = 2 << 32;

/// Makes two tests of each function, one per driver.
macro_rules! with_both_drivers {
    ($($name:ident)*) => {
        mod by_uring {
            $(#[test]
            fn $name() {
                super::$name(&super::Driver::Uring(super::SMALL));
            })*
        }

        mod by_epoll {
            $(#[test]
            fn $name() {
                super::$name(&super::Driver::Epoll);
            })*
        }
    };
}

with_both_drivers! {
    more_bytes_than_all_buffers_hold_arrive_in_order
    a_buffer_larger_than_the_socket_takes_is_sent_whole_and_comes_back
    a_quiet_send_ends_the_wait_if_its_socket_is_full_or_closed
    a_busy_socket_is_passed_on_in_bounded_turns_whatever_its_receiver_takes
    a_busy_socket_can_be_paused_and_reports_its_end
    awaiting_more_than_a_socket_holds_never_blocks_its_sender
    a_paused_socket_receives_nothing_until_it_is_resumed
    a_socket_is_closed_only_when_the_kernel_has_released_its_buffer
    a_token_is_not_used_again_before_its_owner_knows_that_it_is_free
    connections_are_made_and_refused
    a_listener_takes_connections_until_it_is_stopped
    a_stopped_listener_leaves_all_connections_to_its_successor
    a_flood_of_connections_is_accepted_over_several_turns
    requests_that_have_arrived_together_share_a_turn
    an_eventfd_wakes_the_ring_again_and_again
    a_finished_socket_signals_its_end_and_drops_input_until_its_peer_closes
    a_finished_socket_is_closed_when_its_peer_does_not_close_in_time
}

fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let ours = TcpStream::connect(listener.local_addr().expect("bound")).expect("connects");
    (ours, listener.accept().expect("accepts").0)
}

/// Sockets with as many buffers and completions as a shard has.
fn of_full_size(driver: &Driver) -> Sockets {
    let full = Driver::Uring(RingConfig::default());
    let driver = if matches!(driver, Driver::Uring(_)) { &full } else { driver };
    Sockets::new(driver, 1).expect("sockets")
}

fn segment(bytes: &[u8]) -> Segment {
    Segment::Owned(bytes.to_vec())
}

/// Runs the event loop until `done`; panics after 30 seconds.
fn turn_until(
    sockets: &mut Sockets,
    mut on_event: impl FnMut(Event<'_, Segment>),
    mut done: impl FnMut() -> bool,
) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < Duration::from_secs(30), "nothing more happens");
        sockets.wait(Some(Duration::from_millis(20))).expect("waits");
        sockets.reap(&mut on_event);
    }
}

fn more_bytes_than_all_buffers_hold_arrive_in_order(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (mut ours, theirs) = pair();
    sockets.add(OwnedFd::from(theirs), FIRST);
    let sent: Vec<u8> = (0..200_000_u32).map(|i| (i % 251) as u8).collect();
    let writer = {
        let sent = sent.clone();
        std::thread::spawn(move || {
            ours.write_all(&sent).expect("writes");
            ours
        })
    };
    let got = std::cell::RefCell::new(Vec::new());
    turn_until(
        &mut sockets,
        |event| {
            if let Event::Received { user, bytes } = event {
                assert_eq!(user, FIRST);
                got.borrow_mut().extend_from_slice(bytes);
            }
        },
        || got.borrow().len() >= sent.len(),
    );
    assert!(*got.borrow() == sent);
    drop(writer.join().expect("writer"));
}

fn a_buffer_larger_than_the_socket_takes_is_sent_whole_and_comes_back(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (mut ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    let bytes: Vec<u8> = (0..20_000_000_u32).map(|i| (i % 253) as u8).collect();
    let expected = bytes.clone();
    let reader = std::thread::spawn(move || {
        let mut got = vec![0; 20_000_000];
        std::thread::sleep(Duration::from_millis(50));
        ours.read_exact(&mut got).expect("reads");
        (got, ours)
    });
    sockets.send(token, Segment::Owned(bytes));
    assert!(!sockets.can_send(token));
    let returned = std::cell::RefCell::new(None);
    let mut total = 0;
    turn_until(
        &mut sockets,
        |event| {
            if let Event::Sent { bytes, done, .. } = event {
                total += bytes;
                *returned.borrow_mut() = done;
            }
        },
        || returned.borrow().is_some(),
    );
    assert_eq!(total, expected.len());
    assert!(reader.join().expect("reader").0 == expected);
    assert!(sockets.can_send(token));
}

fn a_quiet_send_ends_the_wait_if_its_socket_is_full_or_closed(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (mut ours, theirs) = pair();
    socket2::SockRef::from(&theirs).set_send_buffer_size(4096).expect("a socket");
    socket2::SockRef::from(&ours).set_recv_buffer_size(32 << 10).expect("a socket");
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    // A wait that nothing ends lets the test run into its time limit.
    let send = |sockets: &mut Sockets, bytes: &[u8]| {
        sockets.wait(Some(Duration::ZERO)).expect("waits");
        sockets.reap(|_| {});
        sockets.send_quietly(token, segment(bytes));
        let mut is_sent = None;
        while is_sent.is_none() {
            sockets.wait(None).expect("waits");
            sockets.reap(|event| match event {
                Event::Sent { done: Some(_), .. } => is_sent = Some(true),
                Event::Failed { .. } | Event::Reset { .. } => is_sent = Some(false),
                _ => {}
            });
        }
        is_sent
    };
    let bytes: Vec<u8> = (0..250_000_u32).map(|i| (i % 253) as u8).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut got = vec![0; bytes.len()];
            std::thread::sleep(Duration::from_millis(50));
            ours.read_exact(&mut got).expect("reads");
            assert!(got == bytes);
        });
        assert_eq!(send(&mut sockets, &bytes), Some(true));
    });
    let socket = sockets.descriptor(token).expect("it is open");
    rustix::net::shutdown(socket, rustix::net::Shutdown::Write).expect("it is connected");
    assert_eq!(send(&mut sockets, b"late"), Some(false));
}

fn a_busy_socket_is_passed_on_in_bounded_turns_whatever_its_receiver_takes(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let ((mut server, from), (mut client, to)) = (pair(), pair());
    sockets.add(OwnedFd::from(from), FIRST);
    let to = sockets.add(OwnedFd::from(to), SECOND);
    let sent: Vec<u8> = (0..40_000_000_u32).map(|i| (i % 251) as u8).collect();
    // The client reads nothing, so its socket fills up. The server is read from all the same.
    let (mut kept, mut passed, mut ended) = (Vec::new(), 0, false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            server.write_all(&sent).and_then(|()| server.shutdown(Shutdown::Write)).expect("sends")
        });
        let start = Instant::now();
        let mut is_full = false;
        while !ended {
            assert!(start.elapsed() < Duration::from_secs(30), "nothing more happens");
            let before = kept.len() + passed;
            sockets.wait(Some(Duration::from_millis(20))).expect("waits");
            sockets.reap(|event| match event {
                Event::Readable { source, .. } if !is_full => {
                    let count = source.pass(to, &kept, usize::MAX);
                    is_full = count < kept.len();
                    kept.drain(..count.min(kept.len()));
                    passed += count;
                }
                Event::Received { bytes, .. } => kept.extend_from_slice(bytes),
                Event::Ended { user: FIRST } => ended = true,
                _ => {}
            });
            assert!(kept.len() + passed - before <= 3 * direct::PIECE_BYTES_MAX);
        }
    });
    assert!(passed > 0 && !kept.is_empty(), "{passed} bytes were passed");
    let mut got = vec![0; passed];
    client.read_exact(&mut got).expect("reads");
    assert!([got, kept].concat() == sent);
}

fn awaiting_more_than_a_socket_holds_never_blocks_its_sender(driver: &Driver) {
    const BYTES: usize = 40 << 20;
    let (tcp, unix) = (pair(), UnixStream::pair().expect("sockets"));
    let pairs: [(OwnedFd, OwnedFd); 2] =
        [(tcp.0.into(), tcp.1.into()), (unix.0.into(), unix.1.into())];
    for (ours, theirs) in pairs {
        let mut sockets = Sockets::new(driver, 1).expect("sockets");
        sockets.add(theirs, FIRST);
        let writer = std::thread::spawn(|| {
            let mut ours = std::fs::File::from(ours);
            ours.write_all(&vec![0; BYTES]).map(|()| ours)
        });
        let left = Cell::new(BYTES);
        let on_event = |event: Event<'_, Segment>| match event {
            Event::Readable { source, .. } => _ = source.look_behind(left.get() - 1, true),
            Event::Received { bytes, .. } => left.set(left.get() - bytes.len()),
            other => panic!("{other:?}"),
        };
        turn_until(&mut sockets, on_event, || left.get() == 0);
        writer.join().expect("it does not panic").expect("it writes");
    }
}

fn a_busy_socket_can_be_paused_and_reports_its_end(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (mut ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    let (count, direct, ended) = (Cell::new(0), Cell::new(0), Cell::new(false));
    let on_event = |event: Event<'_, Segment>| match event {
        Event::Readable { source, .. } => {
            let read = source.read(&mut Vec::with_capacity(1000), 700);
            assert!(read <= 700);
            direct.set(direct.get() + read);
        }
        Event::Received { bytes, .. } => count.set(count.get() + bytes.len()),
        Event::Ended { .. } => ended.set(true),
        other => panic!("{other:?}"),
    };
    let all = || count.get() + direct.get();
    for sent in [30_000, 60_000] {
        ours.write_all(&[b'x'; 30_000]).expect("writes");
        turn_until(&mut sockets, on_event, || all() == sent);
    }
    assert!(direct.get() > 0);
    let turns = |sockets: &mut Sockets| {
        let mut turns = 0..5;
        turn_until(sockets, on_event, || turns.next().is_none());
    };
    sockets.pause(token);
    turns(&mut sockets);
    ours.write_all(b"last").expect("writes");
    drop(ours);
    turns(&mut sockets);
    assert_eq!((all(), ended.get()), (60_000, false));
    sockets.resume(token);
    turn_until(&mut sockets, on_event, || ended.get());
    assert_eq!(all(), 60_004);
}

fn a_paused_socket_receives_nothing_until_it_is_resumed(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (mut ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    sockets.wait(Some(Duration::ZERO)).expect("waits");
    sockets.pause(token);
    for _ in 0..5 {
        sockets.wait(Some(Duration::from_millis(1))).expect("waits");
        sockets.reap(|_| {});
    }
    ours.write_all(b"later").expect("writes");
    for _ in 0..5 {
        sockets.wait(Some(Duration::from_millis(2))).expect("waits");
        sockets.reap(|event| assert!(!matches!(event, Event::Received { .. }), "paused"));
    }
    sockets.resume(token);
    let got = Cell::new(false);
    turn_until(
        &mut sockets,
        |event| {
            if let Event::Received { bytes, .. } = event {
                assert_eq!(bytes, b"later");
                got.set(true);
            }
        },
        || got.get(),
    );
}

fn a_socket_is_closed_only_when_the_kernel_has_released_its_buffer(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    // Nobody reads, so this send cannot finish.
    sockets.send(token, Segment::Owned(vec![1; 50_000_000]));
    sockets.wait(Some(Duration::from_millis(1))).expect("waits");
    sockets.reap(|_| {});
    sockets.close(token);
    let closed = Cell::new(false);
    turn_until(
        &mut sockets,
        |event| {
            if let Event::Closed { user } = event {
                assert_eq!(user, FIRST);
                closed.set(true);
            }
        },
        || closed.get(),
    );
    assert!(sockets.descriptor(token).is_none());
    drop(ours);
}

fn a_token_is_not_used_again_before_its_owner_knows_that_it_is_free(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (_ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    sockets.pause(token);
    for _ in 0..5 {
        sockets.wait(Some(Duration::from_millis(1))).expect("waits");
        sockets.reap(|_| {});
    }
    // A paused socket has no pending operation, so closing it has nothing to wait for.
    sockets.close(token);
    let (_ours, theirs) = pair();
    assert_ne!(sockets.add(OwnedFd::from(theirs), SECOND), token);
    assert!(!sockets.can_send(token));
    let mut closed = Vec::new();
    sockets.wait(Some(Duration::ZERO)).expect("waits");
    sockets.reap(|event| {
        if let Event::Closed { user } = event {
            closed.push(user);
        }
    });
    assert_eq!(closed, [FIRST]);
}

fn connections_are_made_and_refused(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let free = ([127, 0, 0, 1], codis_testbed::free_port()).into();
    for (address, user) in [(listener.local_addr().expect("bound"), FIRST), (free, SECOND)] {
        let socket =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("one");
        sockets.connect(socket.into(), address.into(), user);
    }
    let (good, bad) = (Cell::new(false), Cell::new(false));
    turn_until(
        &mut sockets,
        |event| match event {
            Event::Connected { user: FIRST, .. } => good.set(true),
            Event::Failed { user: SECOND, error } => {
                assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
                bad.set(true);
            }
            other => panic!("{other:?}"),
        },
        || good.get() && bad.get(),
    );
}

fn a_listener_takes_connections_until_it_is_stopped(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    sockets.listen(listener.into(), 3);
    let mut clients = Vec::new();
    let accepted = Cell::new(0);
    for _ in 0..20 {
        clients.push(TcpStream::connect(address).expect("connects"));
    }
    turn_until(
        &mut sockets,
        |event| {
            if let Event::Accepted { user: 3, .. } = event {
                accepted.set(accepted.get() + 1);
            }
        },
        || accepted.get() == 20,
    );
    sockets.stop_listening();
    let start = Instant::now();
    while TcpStream::connect(address).is_ok() {
        assert!(start.elapsed() < Duration::from_secs(30), "still listening");
        sockets.wait(Some(Duration::from_millis(5))).expect("waits");
        sockets.reap(|_| {});
    }
}

fn a_stopped_listener_leaves_all_connections_to_its_successor(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let successor = TcpListener::bind("127.0.0.1:0").expect("a free port");
    sockets.listen(successor.try_clone().expect("a copy").into(), 3);
    let turn = |sockets: &mut Sockets| {
        sockets.wait(Some(Duration::from_millis(1))).expect("waits");
        sockets.reap(|event| panic!("{event:?}"));
    };
    turn(&mut sockets);
    sockets.stop_listening();
    let start = Instant::now();
    while sockets.may_accept() {
        assert!(start.elapsed() < Duration::from_secs(30), "accepts are still pending");
        turn(&mut sockets);
    }
    for _ in 0..ACCEPTS_MAX {
        let client = TcpStream::connect(successor.local_addr().expect("bound")).expect("connects");
        turn(&mut sockets);
        assert_eq!(successor.accept().expect("accepts").1, client.local_addr().expect("bound"));
    }
}

fn a_flood_of_connections_is_accepted_over_several_turns(driver: &Driver) {
    let mut sockets = of_full_size(driver);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let connect = |_| TcpStream::connect(address).expect("connects");
    let clients: Vec<TcpStream> = (0..ACCEPTS_MAX + 30).map(connect).collect();
    sockets.listen(listener.into(), 3);
    let (in_turn, mut all) = (Cell::new(0), 0);
    turn_until(
        &mut sockets,
        |event| in_turn.set(in_turn.get() + usize::from(matches!(event, Event::Accepted { .. }))),
        || {
            assert!(in_turn.get() <= ACCEPTS_MAX, "{} in one turn", in_turn.get());
            all += in_turn.take();
            all == clients.len()
        },
    );
}

fn requests_that_have_arrived_together_share_a_turn(driver: &Driver) {
    let mut sockets = of_full_size(driver);
    let connect = |number| {
        // Unlike with TCP, bytes have always arrived when a write returns.
        let (ours, theirs) = UnixStream::pair().expect("a pair");
        sockets.add(theirs.into(), FIRST + number);
        ours
    };
    let mut clients: Vec<UnixStream> = (0..100).map(connect).collect();
    sockets.wait(Some(Duration::ZERO)).expect("waits");
    sockets.reap(|_| {});
    clients.iter_mut().for_each(|client| client.write_all(b"x").expect("writes"));
    let mut received = 0;
    sockets.wait(None).expect("waits");
    sockets.reap(|event| received += usize::from(matches!(event, Event::Received { .. })));
    assert_eq!(received, clients.len());
}

fn an_eventfd_wakes_the_ring_again_and_again(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let eventfd =
        rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).expect("an eventfd");
    let ours = eventfd.try_clone().expect("a copy");
    sockets.watch(eventfd);
    for _ in 0..3 {
        rustix::io::write(&ours, &1_u64.to_ne_bytes()).expect("writes");
        let woken = Cell::new(false);
        turn_until(
            &mut sockets,
            |event| {
                if let Event::Woken = event {
                    woken.set(true);
                }
            },
            || woken.get(),
        );
    }
    assert_eq!(&*segment(b"x"), b"x");
}

fn a_finished_socket_signals_its_end_and_drops_input_until_its_peer_closes(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (mut ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    ours.write_all(&[b'x'; 10_000]).expect("writes");
    assert!(sockets.finish(token, 1));
    assert!(!sockets.can_send(token));
    let mut end = [0; 1];
    assert_eq!(ours.read(&mut end).expect("no reset"), 0);
    let writer = std::thread::spawn(move || ours.write_all(&[b'x'; 3_000_000]));
    let closed = Cell::new(false);
    turn_until(
        &mut sockets,
        |event| match event {
            Event::Closed { user: FIRST } => closed.set(true),
            other => panic!("{other:?}"),
        },
        || closed.get(),
    );
    assert!(writer.join().expect("no panic").is_ok());
}

fn a_finished_socket_is_closed_when_its_peer_does_not_close_in_time(driver: &Driver) {
    let mut sockets = Sockets::new(driver, 1).expect("sockets");
    let (ours, theirs) = pair();
    let token = sockets.add(OwnedFd::from(theirs), FIRST);
    assert!(sockets.finish(token, 1));
    // The deadline is not this socket's.
    sockets.close_lingering(token, 2);
    sockets.wait(Some(Duration::from_millis(5))).expect("waits");
    sockets.reap(|event| panic!("{event:?}"));
    sockets.close_lingering(token, 1);
    let closed = Cell::new(false);
    turn_until(
        &mut sockets,
        |event| closed.set(matches!(event, Event::Closed { user: FIRST })),
        || closed.get(),
    );
    drop(ours);
}

#[test]
fn a_shard_whose_ring_is_refused_uses_epoll_if_it_may() {
    let refused = RingConfig { submissions: 0, ..SMALL };
    assert!(Sockets::new(&Driver::Uring(refused.clone()), 1).is_err());
    assert!(Sockets::new(&Driver::UringOrEpoll(refused), 1).is_ok());
}
