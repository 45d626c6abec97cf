//! Plans of moves compare the size of the keys with the room on their target.

use crate::bed::Bed;
use crate::moves::count_moved;

/// A cluster with 8 MB in group 1, and a limit of 5 MB in group 2.
fn with_a_small_target(policy: &str) -> Bed {
    let bed = Bed::start(1);
    let script = "for i = 1, 8000 do redis.call('SET', KEYS[1] .. i, string.rep('v', 900)) end";
    let tag = format!("{{{}}}", crate::bed::key_of(7));
    assert!(bed.proxies[0].client().call(&["EVAL", script, "1", &tag]).error().is_none());
    for setting in ["maxmemory 5mb", &format!("maxmemory-policy {policy}")] {
        assert!(bed.servers[1][0].client().run(&format!("CONFIG SET {setting}")).error().is_none());
    }
    bed
}

#[test]
fn moves_that_cannot_fit_are_refused_and_others_are_made() {
    let bed = with_a_small_target("noeviction");
    let target = bed.servers[1][0].address();
    for line in ["slots migrate --beg 0 --end 9 --gid 2 --confirm", "group drain --gid 1"] {
        let why = bed.admin.refused(line);
        for words in ["do not fit", &target, "gets about", "raise its maxmemory"] {
            assert!(why.contains(words), "{line}: {why}");
        }
    }
    assert_eq!(count_moved(&bed, 2), 0);
    // Only slot 7 has keys.
    bed.admin.run("slots migrate --beg 8 --end 511 --gid 2 --wait");
    assert_eq!(count_moved(&bed, 2), 504);
    bed.servers[1][0].client().run("CONFIG SET maxmemory 20mb");
    let plan = bed.admin.run("group drain --gid 1");
    assert!(plan.contains("gets about") && plan.contains("has room for 1"), "{plan}");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_target_that_evicts_needs_consent_and_the_result_counts_the_keys() {
    let bed = with_a_small_target("allkeys-lru");
    let plan = bed.admin.run("group drain --gid 1");
    assert!(plan.contains("it will evict keys"), "{plan}");
    let why = bed.admin.refused("group drain --gid 1 --confirm --wait");
    assert!(why.contains("--allow-eviction"), "{why}");
    assert_eq!(count_moved(&bed, 2), 0);
    let ran = bed.admin.try_run("group drain --gid 1 --confirm --allow-eviction --wait");
    assert!(format!("{ran:?}").contains("full targets have evicted"), "{ran:?}");
    assert_eq!(count_moved(&bed, 2), 512);
}
