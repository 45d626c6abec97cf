//! What a server says about itself in its process title.
//!
//! Stock Redis has no setting for its machine or its zone. `proc-title-template` takes any text,
//! can be changed at run time, and has no effect but on `ps`. So servers add words to it:
//!
//! ```text
//! {title} {listen-addr} codis-machine=node-7 codis-zone=east codis-stopping=RUN_ID
//! ```

use codis_state::limits::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};

use super::Observation;

impl Observation {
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

    /// Whether it is about to be stopped. The word names a run, because CONFIG REWRITE saves it.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.word_of_title("codis-stopping", NAME_BYTES_MAX).is_some_and(|run| self.is_run(run))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titled(title: &str) -> Observation {
        let mut seen = Observation::of_info("run_id:now");
        seen.settings.add("proc-title-template", title);
        seen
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
    fn the_stop_of_an_earlier_run_does_not_count() {
        assert!(titled("{title} codis-stopping=now").is_stopping());
        assert!(!titled("{title} codis-stopping=before").is_stopping());
    }
}
