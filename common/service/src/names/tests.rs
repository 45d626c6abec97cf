use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use super::*;

const NAME: &str = "name:6379";

fn addresses(hosts: &[u8]) -> Vec<SocketAddr> {
    hosts.iter().map(|host| SocketAddr::from(([10, 0, 0, *host], 6379))).collect()
}

/// Names with a resolver that gives every name these hosts, and fails without any.
fn resolver() -> (Arc<Names>, impl Fn(&[u8])) {
    let hosts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&hosts);
    let names = Names::by(move |_| match &seen.lock()[..] {
        [] => Err(io::Error::other("it is down")),
        hosts => Ok(addresses(hosts)),
    });
    (Arc::new(names), move |now: &[u8]| *hosts.lock() = now.to_vec())
}

#[test]
fn ip_addresses_and_paths_are_no_names() {
    let all = ["a:1", "10.0.0.1:1", "[fe80::1%eth0]:1", "/run/redis.sock"];
    assert_eq!(all.map(is_name), [true, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn the_last_good_answer_is_used_while_lookups_fail_and_that_is_reported() {
    let (names, answer) = resolver();
    let error = names.resolve(NAME).await.expect_err("it has never had an address");
    assert_eq!(error.to_string(), "cannot resolve name:6379: it is down");
    answer(&[1]);
    assert_eq!(names.resolve(NAME).await, Ok(addresses(&[1])));
    answer(&[]);
    assert_eq!(names.resolve(NAME).await, Ok(addresses(&[1])));
    assert!(names.failures().is_empty(), "it may pass");
    sleep(FAILURE_MAX).await;
    assert_eq!(names.failures(), [(NAME.to_owned(), "it is down".to_owned())].into());
    answer(&[2]);
    assert_eq!(names.resolve(NAME).await, Ok(addresses(&[2])));
    assert!(names.failures().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_answer_of_another_process_counts_only_without_an_own_one() {
    let ((names, answer), (other, answer_other)) = (resolver(), resolver());
    answer_other(&[9]);
    other.refresh(&[NAME.to_owned()]).await;
    names.set_fallbacks(&other.to_fallbacks());
    for (hosts, wanted) in [(&[][..], 9), (&[1], 1), (&[], 1)] {
        answer(hosts);
        assert_eq!(names.resolve(NAME).await, Ok(addresses(&[wanted])));
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_moves_only_when_it_loses_the_address_in_use() {
    let (names, answer) = resolver();
    let watched = async {
        let mut seen = 0;
        for hosts in [&[1, 2][..], &[2, 1], &[3, 1], &[]] {
            answer(hosts);
            assert!(timeout(2 * PERIOD_MIN, names.moved(&mut seen)).await.is_err(), "{hosts:?}");
            assert_eq!(names.known(NAME)[0], addresses(&[1])[0]);
        }
        answer(&[3]);
        assert_eq!(names.moved(&mut seen).await, [NAME]);
        assert_eq!([1, 3].map(|it| names.has_left(NAME, addresses(&[it])[0])), [true, false]);
    };
    tokio::select! {
        () = names.follow(async || vec![NAME.to_owned()]) => unreachable!("it never returns"),
        () = watched => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_hangs_keeps_its_permit_and_is_not_repeated() {
    let (end, ended) = mpsc::channel::<()>();
    let (ended, begun) = (Mutex::new(ended), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&begun);
    let names = Arc::new(Names::by(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        // Returns when `end` is dropped.
        let _ = ended.lock().recv();
        Ok(addresses(&[1]))
    }));
    for _ in 0..2 {
        let (resolved, ()) =
            tokio::join!(names.resolve(NAME), tokio::time::advance(2 * LOOKUP_MAX));
        let error = resolved.expect_err("it hangs");
        assert_eq!(error.to_string(), "cannot resolve name:6379: no answer within 6s");
        assert_eq!(names.permits.available_permits(), LOOKUPS_AT_A_TIME - 1);
    }
    names.set_fallbacks(&[(NAME.to_owned(), "10.0.0.9:6379".to_owned())].into());
    assert_eq!(names.resolve(NAME).await, Ok(addresses(&[9])), "it does not wait");
    names.set_fallbacks(&BTreeMap::new());
    drop(end);
    assert_eq!(names.resolve(NAME).await, Ok(addresses(&[1])));
    assert_eq!(begun.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_not_in_use_is_forgotten_only_after_its_caller_has_the_answer() {
    let (names, answer) = resolver();
    let none_in_use = || timeout(2 * PERIOD_MIN, names.follow(async || Vec::new()));
    answer(&[1]);
    let mut caller = std::pin::pin!(names.resolve(NAME));
    tokio::select! {
        biased;
        _ = &mut caller => panic!("the lookup has not run yet"),
        () = std::future::ready(()) => {}
    }
    none_in_use().await.expect_err("it never returns");
    assert_eq!(caller.await, Ok(addresses(&[1])));
    none_in_use().await.expect_err("it never returns");
    assert_eq!(names.known(NAME), []);
}
