//! SORT with keys on several servers.

use super::cross_slot::remembered;
use super::settle::groups;
use super::several::two_servers;
use super::waits::ON_B;
use super::*;

const NOTHING: [String; 0] = [];

/// An array of bulk strings. `nil` stands for a null.
fn array(texts: &[&str]) -> String {
    let one = |text: &&str| if *text == "nil" { "$-1\r\n".to_owned() } else { bulk(text) };
    format!("*{}\r\n{}", texts.len(), texts.iter().map(one).collect::<String>())
}

impl Rig {
    /// Answers a transaction, and returns its requests with `@` for the prefix of hidden names.
    fn executes(&mut self, backend: BackendId, reply: &str) -> Vec<String> {
        let lines = self.lines(backend);
        let [multi, requests @ .., exec] = &lines[..] else { panic!("{lines:?}") };
        assert_eq!([multi, exec], ["MULTI", "EXEC"]);
        self.says(backend, &format!("+OK\r\n{}{reply}", "+QUEUED\r\n".repeat(requests.len())));
        self.turn();
        requests.iter().map(|line| line.replace("__codis_{lent}__:sort", "@")).collect()
    }

    /// Answers the request for the elements of l, and returns it.
    fn has_elements(&mut self, elements: &[&str]) -> String {
        let a = self.backend("a:1", 0);
        let lines = self.lines(a).join("; ");
        self.says(a, &array(elements));
        self.turn();
        lines
    }

    /// Answers the requests for the size and the value of k.
    fn has_k(&mut self, value: &str) {
        let b = self.backend("b:1", 0);
        assert_eq!(self.executes(b, "*1\r\n:1\r\n"), ["STRLEN k"]);
        assert_eq!(self.executes(b, &array(&[value])), ["GET k"]);
    }
}

#[test]
fn weights_and_values_are_read_from_their_servers_and_copies_are_sorted() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY * DESC GET # GET *->f LIMIT 0 1"]);
    assert_eq!(rig.has_elements(&["k", "x"]), "SORT l LIMIT 0 5001 BY nosort");
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    assert_eq!(rig.executes(a, "*2\r\n:1\r\n:1\r\n"), ["STRLEN x", "HSTRLEN x f"]);
    assert_eq!(rig.executes(b, "*2\r\n:1\r\n:1\r\n"), ["STRLEN k", "HSTRLEN k f"]);
    assert_eq!(rig.executes(a, &array(&["1", "p"])), ["GET x", "HGET x f"]);
    assert_eq!(rig.executes(b, &array(&["2", "q"])), ["GET k", "HGET k f"]);
    let sorted = array(&["k", "q"]);
    let run = [
        "RPUSH @ k x",
        "MSET @:0:k 2 @:0:x 1 @:1:k q @:1:x p",
        "SORT @ BY @:0:* LIMIT 0 1 DESC GET # GET @:1:*",
        "DEL @ @:0:k @:0:x @:1:k @:1:x",
    ];
    assert_eq!(rig.executes(a, &format!("*4\r\n:2\r\n+OK\r\n{sorted}:5\r\n")), run);
    assert_eq!(rig.replies(), sorted);
    assert_eq!(remembered(&rig), NOTHING);
}

#[test]
fn without_weights_only_the_values_of_the_page_are_read() {
    let mut rig = two_servers();
    rig.runs(&["SORT_RO l ALPHA LIMIT 70000 1 GET *"]);
    assert_eq!(rig.has_elements(&["k"]), "SORT_RO l LIMIT 70000 1 ALPHA");
    rig.has_k("v");
    let a = rig.backend("a:1", 0);
    assert_eq!(rig.lines(a)[3].matches("BY nosort GET").count(), 1);
}

#[test]
fn an_element_that_is_removed_with_its_value_is_not_shown_without_it() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY nosort GET *"]);
    rig.has_elements(&["k"]);
    rig.has_k("nil");
    rig.has_elements(&[]);
    let a = rig.backend("a:1", 0);
    assert_eq!(rig.executes(a, "*2\r\n*0\r\n:0\r\n"), ["SORT @ BY nosort GET @:0:*", "DEL @"]);
    assert_eq!(rig.replies(), "*0\r\n");
}

#[test]
fn an_element_that_is_added_meanwhile_is_not_shown_without_its_value() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY nosort GET *"]);
    rig.has_elements(&["k"]);
    rig.has_k("nil");
    rig.has_elements(&["new", "k"]);
    let a = rig.backend("a:1", 0);
    let run = rig.executes(a, "*3\r\n:1\r\n*1\r\n$-1\r\n:1\r\n");
    assert_eq!(run, ["RPUSH @ k", "SORT @ BY nosort GET @:0:*", "DEL @"]);
    assert_eq!(rig.replies(), array(&["nil"]));
}

#[test]
fn a_sort_whose_elements_are_always_removed_meanwhile_is_refused() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY nosort GET o_*"]);
    let a = rig.backend("a:1", 0);
    for element in ["1", "2", "3", "4", "5"] {
        rig.has_elements(&[element]);
        rig.executes(a, "*1\r\n:0\r\n");
        rig.executes(a, &array(&["nil"]));
    }
    assert_eq!(rig.replies(), "");
    rig.has_elements(&["6"]);
    let refused = rig.replies();
    assert!(refused.starts_with("-CROSSSLOT ") && refused.contains("changes faster"), "{refused}");
}

#[test]
fn an_element_that_new_ones_push_beyond_the_limit_does_not_count_as_removed() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY nosort LIMIT 0 1 GET o_*"]);
    let a = rig.backend("a:1", 0);
    assert_eq!(rig.has_elements(&["1"]), "SORT l LIMIT 0 1 BY nosort");
    rig.executes(a, "*1\r\n:0\r\n");
    rig.executes(a, &array(&["nil"]));
    assert_eq!(rig.has_elements(&["2", "1"]), "SORT l LIMIT 0 101 BY nosort");
    let run = rig.executes(a, &format!("*3\r\n:1\r\n{}:1\r\n", array(&["nil"])));
    assert_eq!((&run[0][..], rig.replies()), ("RPUSH @ 1", array(&["nil"])));
}

#[test]
fn a_sort_of_too_many_elements_or_bytes_is_refused_with_a_rule_and_remembered() {
    for count in [10_001, 1] {
        let mut rig = two_servers();
        rig.runs(&["SORT my:ids BY my:w_*"]);
        rig.has_elements(&vec!["1"; count]);
        let a = rig.backend("a:1", 0);
        if count == 1 {
            rig.executes(a, "*1\r\n:20000000\r\n");
        }
        let refused = rig.replies();
        assert!(
            refused.starts_with("-CROSSSLOT ") && refused.contains("\"my:ids\" and \"my:w_*\"")
        );
        assert!(refused.contains("placement add --db 0 --whole"), "{refused}");
        assert_eq!(remembered(&rig), ["sort my:ids my:w_* 1"]);
        assert_eq!(rig.lines(a), NOTHING);
    }
}

#[test]
fn nothing_is_stored_if_the_server_of_a_value_is_lost() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY * STORE d"]);
    rig.has_elements(&["k"]);
    let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
    rig.engine.on_backend_closed(b, "reset");
    rig.turn();
    let reply = rig.replies();
    assert!(reply.starts_with("-ERR backend b:1"), "{reply}");
    assert_eq!(rig.lines(a), NOTHING);
}

#[test]
fn a_sort_starts_over_if_slots_move_meanwhile() {
    let mut rig = two_servers();
    rig.runs(&["SORT l BY *"]);
    rig.has_elements(&["k"]);
    let b = rig.backend("b:1", 0);
    rig.change(3, &[("k", ON_B), ("l", ON_B)]);
    rig.executes(b, "*1\r\n:1\r\n");
    assert_eq!(rig.lines(b), ["SORT l LIMIT 0 10001 BY nosort"]);
}

#[test]
fn a_sort_waits_for_a_value_whose_slot_is_locked() {
    let mut rig = two_servers();
    let mut topology = groups(3, &["a:1", "b:1"], &[("k", ON_B)]);
    topology.slots.iter_mut().for_each(|slot| slot.locked = slot.state == ON_B);
    rig.engine.on_topology(&Arc::new(topology));
    rig.runs(&["SORT l BY *"]);
    assert_eq!(rig.has_elements(&["k"]), "SORT l LIMIT 0 10001 BY nosort");
    assert_eq!(rig.replies(), "");
    rig.change(4, &[("k", ON_B)]);
    rig.turn();
    rig.has_elements(&["k"]);
    rig.has_k("1");
}

#[test]
fn a_sort_runs_unchanged_while_a_second_group_has_no_slots() {
    let mut rig = Rig::new(settings());
    rig.engine.on_topology(&Arc::new(groups(2, &["a:1", "b:1"], &[])));
    rig.runs(&["SORT l BY w_* STORE l"]);
    assert_eq!(rig.has_elements(&[]), "SORT l BY w_* STORE l");
}

#[test]
fn only_patterns_with_the_hash_tag_of_the_sorted_key_need_no_other_server() {
    for (request, is_unchanged) in [
        ("SORT l BY nosort GET #", true),
        ("SORT l BY nosort BY w_*", true),
        ("SORT {t}l BY {t}w_* GET o{t}_*->f STORE {t}d", true),
        ("SORT l BY w_* NONSENSE", true),
        ("SORT {t}l GET o_*", false),
        ("SORT {t}l BY w_*{t}", false),
        ("SORT {t}l BY {t*}", false),
        ("SORT {t}l BY {u}w_*", false),
    ] {
        let mut rig = two_servers();
        rig.runs(&[request]);
        assert_eq!(rig.has_elements(&[]) == request, is_unchanged, "{request}");
    }
}

#[test]
fn a_sort_in_place_or_in_a_transaction_is_remembered_and_refused_with_several_servers() {
    for requests in [&["SORT l BY w_* STORE l"][..], &["MULTI", "SORT l BY w_*->f", "EXEC"]] {
        let mut rig = Rig::new(settings());
        rig.runs(requests);
        assert_eq!(remembered(&rig), ["sort l w_* 0"]);
        let mut rig = two_servers();
        rig.runs(requests);
        let replies = rig.replies();
        let last = replies.lines().last().expect("a reply");
        assert!(last.starts_with("-CROSSSLOT ") && last.contains("placement add"), "{replies}");
        assert_eq!(remembered(&rig), ["sort l w_* 1"]);
    }
}
