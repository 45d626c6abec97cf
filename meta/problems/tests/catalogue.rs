//! The tables are complete, and the reference page follows them. `make problems` writes the page.

use std::collections::BTreeSet;
use std::{env, fs};

use codis_problems::{
    Code, Effect, Entry, Notes as _, Reason, Remedy, Severity, Subject, attach, attached,
    catalogue, chinese, english, phrase, phrases, predicate, problem, reason, reasons,
};
use codis_proto::admin::v1 as api;

const PAGE: &str = "../../docs/reference/problems.md";
const HEADER: &str = "| code | severity | effect | remedy | text |\n|---|---|---|---|---|\n";
const SUBJECTS: [&str; 5] = ["group", "server", "sentinel", "member", "proxy"];

/// The names in braces, and the text around them.
fn parts(text: &str) -> (BTreeSet<&str>, String) {
    let pieces = || text.split(['{', '}']);
    (pieces().skip(1).step_by(2).collect(), pieces().step_by(2).collect())
}

fn fault<Class>(entry: &Entry<Class>) -> Option<&'static str> {
    let ((named, words), (translated, chinese)) = (parts(entry.english), parts(entry.chinese));
    let is_used = |name: &&str| named.contains(name) || SUBJECTS.contains(name);
    if named != translated {
        Some("its texts name different arguments")
    } else if !named.iter().all(|name| entry.arguments.contains(name)) {
        Some("its texts name an argument that it lacks")
    } else if !entry.arguments.iter().all(is_used) {
        Some("its texts leave out an argument")
    } else {
        (!words.is_empty() && chinese.is_ascii()).then_some("it has no translation")
    }
}

#[test]
fn every_code_is_unique_and_has_both_texts_with_all_its_arguments() {
    let problems = catalogue::ENTRIES.iter().map(|entry| (entry.code, fault(entry)));
    let phrases = phrases::ENTRIES.iter().map(|entry| (entry.code, fault(entry)));
    for entry in reasons::ENTRIES {
        assert_eq!(fault(entry), None, "{}", entry.code);
    }
    let mut codes = BTreeSet::new();
    for (code, fault) in problems.chain(phrases) {
        assert_eq!(fault, None, "{code}");
        assert!(codes.insert(code), "{code} is in both tables");
    }
}

/// The Chinese of a reason .
fn translated(reason: Reason) -> String {
    let text = chinese(&problem!(FenceNotRenewed { server: "a:1", group: 1, reason }));
    text.strip_prefix("无法更新屏障：").expect("the reason comes last").to_owned()
}

#[test]
fn a_reason_inside_another_one_keeps_its_code_and_is_translated() {
    let silent = reason!(Silent { server: "b:1", reason: reason!(ConnectionRefused {}) });
    assert_eq!(translated(silent.clone()), "b:1 没有响应（连接被拒绝）");
    let problem = problem!(FenceNotRenewed { server: "a:1", group: 1, reason: silent });
    assert_eq!(problem.arguments["reason"], "b:1 does not answer (connection refused)");
    assert_eq!(problem.reasons["reason"].reasons["reason"].code, "reason.ConnectionRefused");
}

#[test]
fn the_words_of_servers_and_users_are_not_translated() {
    // These are also the words of one of our reasons.
    let error = "connection refused";
    assert_eq!(translated(Reason::quote(error)), error);
    let refused = reason!(KeyRefused { server: "a:1", key: "paused", error: "waiting" });
    assert_eq!(translated(refused), "a:1 不接受键 paused：waiting");
    let reason = reason!(Outranked { server: "a:1", held: 2, order: 1 });
    assert!(translated(reason!(SyncAgain { reason, quoted: "a:1" })).ends_with("a:1` 重试"));
    let steps = reason!(LastStep { step: reason!(Ended {}), ms: 9 });
    let steps = reason!(EarlierStep { step: reason!(Switched {}), ms: 5, steps });
    assert_eq!(translated(steps), "5 毫秒后完成切换，9 毫秒后结束");
}

#[test]
fn a_row_without_a_translation_or_an_argument_is_rejected() {
    for (english, chinese, words) in [
        ("{count} keys", "{count} keys", "no translation"),
        ("{count} keys", "个键", "different arguments"),
        ("{count} of {all}", "{all} 中的 {count}", "that it lacks"),
        ("keys", "键", "leave out"),
    ] {
        let entry = Entry { code: "Keys", arguments: &["count"], class: (), english, chinese };
        assert!(fault(&entry).is_some_and(|fault| fault.contains(words)), "{english} {chinese}");
    }
}

#[test]
fn a_remedy_has_the_subject_that_it_needs() {
    for Entry { code, arguments, class: (.., remedy), .. } in catalogue::ENTRIES {
        let needed: &[&str] = match remedy {
            Remedy::CheckServer => &["group", "server"],
            Remedy::SyncServer | Remedy::TakeOver => &["server"],
            Remedy::CheckGroup => &["group"],
            _ => &[],
        };
        assert!(needed.iter().all(|name| arguments.contains(name)), "{code}");
    }
}

#[test]
fn a_problem_has_its_class_its_subject_and_a_text_in_which_arguments_stay_as_they_are() {
    let reason = Reason::quote("{group} }{");
    let problem = problem!(ServerSilent { role: "master", server: "a:1", group: 7, reason });
    assert_eq!(problem.text, "master a:1 of group 7 does not answer ({group} }{)");
    assert_eq!(predicate(&problem), "does not answer ({group} }{)");
    assert!(Code::ServerSilent.is_of(&problem) && !Code::ServerRefuses.is_of(&problem));
    let class = (problem.severity(), problem.effect(), problem.remedy());
    assert_eq!(class, (Severity::Risk, Effect::Errors, Remedy::CheckServer));
    let subject = Subject { gid: 7, server: "a:1".into(), ..Subject::default() };
    assert_eq!(problem.subject, Some(subject));
    assert_eq!(english(&phrase!(GroupCreated { group: 3 })), "group 3 is created");
}

#[test]
fn replies_and_errors_carry_problems() {
    let problem = problem!(NoLeader {});
    let changed = api::Changed::default().with_notes([problem.clone()]);
    assert_eq!(changed.notes, ["no leader is known: an election is under way"]);
    assert_eq!(changed.problems[0], problem);
    let status = tonic::Status::unavailable("no");
    assert_eq!(attached(&status), None);
    assert_eq!(attached(&attach(status, &problem)), Some(problem));
}

#[test]
fn the_reference_page_lists_every_problem() {
    let page = fs::read_to_string(PAGE).expect("the page can be read");
    let (head, _) = page.split_once(HEADER).expect("the page ends with the table");
    let mut wanted = format!("{head}{HEADER}");
    for Entry { code, class: (severity, effect, remedy), english, .. } in catalogue::ENTRIES {
        let names = [severity.as_str_name(), effect.as_str_name(), remedy.as_str_name()];
        let class = names.map(|name| name.split_once('_').expect("a prefix").1).join(" | ");
        wanted.push_str(&format!("| `{code}` | {class} | {english} |\n"));
    }
    if env::var_os("CODIS_WRITE_PROBLEMS").is_some() {
        return fs::write(PAGE, wanted).expect("the page can be written");
    }
    assert!(page == wanted, "{PAGE} is older than the catalogue: run `make problems`");
}
