//! What a server says about itself in its process title.
//!
//! Stock Redis has no setting for its machine or its zone. `proc-title-template` takes any text,
//! can be changed at run time, and has no effect but on `ps`. So servers add words to it:
//!
//! ```text
//! {title} {listen-addr} codis-machine=node-7 codis-zone=east codis-stopping=RUN_ID
//! ```
//!
//! A server with the word `codis-asks` gets the leader's [`Answer`] there too. So a probe needs no
//! program but `redis-cli`.

use codis_state::limits::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};

use super::Observation;

const ASKS: &str = "codis-asks";
const READY: &str = "codis-ready";
const MAY_STOP: &str = "codis-may-stop";

/// What the leader says about a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Answer {
    /// It is a master that serves, or a replica in sync.
    pub is_ready: bool,
    /// It has announced its stop, and need not wait any longer.
    pub may_stop: bool,
}

impl Answer {
    /// A title with this answer in place of an earlier one.
    pub(crate) fn added_to(self, title: &str, run_id: &str) -> String {
        let is_answer =
            |word: &str| word.split_once('=').is_some_and(|it| [READY, MAY_STOP].contains(&it.0));
        let own = title.split_whitespace().filter(|word| !is_answer(word)).map(str::to_owned);
        let names =
            self.is_ready.then_some(READY).into_iter().chain(self.may_stop.then_some(MAY_STOP));
        Vec::from_iter(own.chain(names.map(|name| format!("{name}={run_id}")))).join(" ")
    }
}

impl Observation {
    /// The same server with this title.
    #[must_use]
    pub fn with_title(mut self, title: &str) -> Self {
        self.settings.add("proc-title-template", title);
        self
    }

    /// The answer that it has now, if it asks for one.
    #[must_use]
    pub fn answer_in_title(&self) -> Option<Answer> {
        let asks = self.settings.title.as_deref()?.split_whitespace().any(|word| word == ASKS);
        asks.then(|| Answer { is_ready: self.names_run(READY), may_stop: self.names_run(MAY_STOP) })
    }

    /// Whether it has the word `name=RUN_ID`. Words name a run, because CONFIG REWRITE saves them.
    fn names_run(&self, name: &str) -> bool {
        self.word_of_title(name, NAME_BYTES_MAX).is_some_and(|run| self.is_run(run))
    }

    /// The value of the last word `name=VALUE`, if the state could store it.
    fn word_of_title(&self, name: &str, bytes_max: usize) -> Option<&str> {
        let mut words = self.settings.title.as_deref()?.split_whitespace().rev();
        let value = words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='))?;
        let is_valid = value.len() <= bytes_max && !value.contains(char::is_control);
        is_valid.then_some(value)
    }

    /// The machine that it says it runs on.
    #[must_use]
    pub fn announced_machine(&self) -> Option<&str> {
        self.word_of_title("codis-machine", ADDRESS_BYTES_MAX).filter(|name| !name.is_empty())
    }

    /// The zone that it says it runs in. It is empty if the server says that its zone is unknown.
    #[must_use]
    pub fn announced_zone(&self) -> Option<&str> {
        self.word_of_title("codis-zone", NAME_BYTES_MAX)
    }

    /// Whether it is about to be stopped.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.names_run("codis-stopping")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titled(title: &str) -> Observation {
        Observation::of_info("run_id:now").with_title(title)
    }

    #[test]
    fn only_whole_words_are_announcements() {
        let seen = titled("{title} codis-zone=west codis-machine=node-7 codis-zone=east");
        assert_eq!(
            (seen.announced_machine(), seen.announced_zone()),
            (Some("node-7"), Some("east"))
        );
        let unknown = titled("codis-machine= codis-zone=");
        assert_eq!((unknown.announced_machine(), unknown.announced_zone()), (None, Some("")));
        let long = format!("codis-zone={}", "z".repeat(NAME_BYTES_MAX + 1));
        for title in ["{title}", "codis-zones=a", "my-codis-zone=a", &long] {
            assert_eq!(titled(title).announced_zone(), None, "{title}");
        }
    }

    #[test]
    fn an_answer_replaces_the_last_one_and_only_a_server_that_asks_has_one() {
        let answer = Answer { is_ready: false, may_stop: true };
        let title = answer.added_to("{title} codis-asks codis-ready=now codis-stopping=now", "now");
        assert_eq!(title, "{title} codis-asks codis-stopping=now codis-may-stop=now");
        assert_eq!(titled(&title).answer_in_title(), Some(answer));
        assert_eq!(titled("{title} codis-ready=now").answer_in_title(), None);
        assert_eq!(
            titled("codis-asks codis-ready=before").answer_in_title(),
            Some(Answer::default())
        );
    }

    #[test]
    fn the_stop_of_an_earlier_run_does_not_count() {
        assert!(titled("{title} codis-stopping=now").is_stopping());
        assert!(!titled("{title} codis-stopping=before").is_stopping());
    }
}
