//! The names in a store. They say which times can be restored, so that a list reads few files.

use crate::moment;
use serde::Serialize;
use std::fmt;

/// Why a series was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// An operator has ordered it. It is never deleted.
    Manual,
    /// One backup of a schedule.
    Scheduled,
    /// A base of a schedule, with the writes until the next one.
    Continuous,
}

impl Kind {
    /// The word in names.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Scheduled => "scheduled",
            Self::Continuous => "continuous",
        }
    }
}

/// The folder of a series: `20270105T140327.123Z-manual`. They sort by their times.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesName {
    text: String,
    /// Why it was made.
    pub kind: Kind,
}

impl SeriesName {
    pub(crate) fn new(unix_ms: u64, kind: Kind) -> Self {
        let second = moment::text(unix_ms / 1000 * 1000);
        let second = second.replace(['-', ':', 'Z'], "").replace(' ', "T");
        Self { text: format!("{second}.{:03}Z-{}", unix_ms % 1000, kind.word()), kind }
    }

    /// `None` for a folder that is no series.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (time, word) = text.split_once("Z-")?;
        let digits_as_0 = time.replace(|it: char| it.is_ascii_digit(), "0");
        let kinds = [Kind::Manual, Kind::Scheduled, Kind::Continuous];
        let kind = kinds.into_iter().find(|kind| kind.word() == word)?;
        (digits_as_0 == "00000000T000000.000").then(|| Self { text: text.to_owned(), kind })
    }

    /// The name of one of its files in the store.
    pub(crate) fn file(&self, name: impl fmt::Display) -> String {
        format!("{}/{name}", self.text)
    }
}

impl fmt::Display for SeriesName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The file of a snapshot that began at this time.
pub(crate) fn snapshot(group: u32, unix_ms: u64) -> String {
    format!("group-{group}-{unix_ms}.rdb.zst")
}

/// A stretch in which the times of marks only rise. Each term of a leader begins one, and so does a
/// clock that is set back. Of two marks, the one in the later timeline is newer, whatever their
/// times are. Writers before cluster version 6 all have the first timeline.
///
/// The number of a writer has a set bit, the term, how often the clock was set back in it, and a
/// count of the writers in that timeline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timeline(u64);

impl Timeline {
    const MARK: u64 = 1 << 63;
    const STEP_BITS: u32 = 11;
    const WRITER_BITS: u32 = 10;

    pub(crate) fn new(term: u64, steps_back: u64) -> Self {
        let term = term.min((Self::MARK >> (Self::STEP_BITS + Self::WRITER_BITS)) - 2);
        let steps_back = steps_back.min((1 << Self::STEP_BITS) - 1);
        Self(Self::MARK | (term << Self::STEP_BITS | steps_back) << Self::WRITER_BITS)
    }

    pub(crate) fn of(writer: u64) -> Self {
        Self(if writer & Self::MARK == 0 {
            0
        } else {
            writer >> Self::WRITER_BITS << Self::WRITER_BITS
        })
    }

    pub(crate) fn term(self) -> u64 {
        (self.0 & !Self::MARK) >> (Self::STEP_BITS + Self::WRITER_BITS)
    }

    pub(crate) fn first_writer(self) -> u64 {
        self.0
    }
}

/// A file of the log: `log-NUMBER-WRITER-PREVIOUS-FIRST-LAST[-flush].zst`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentName {
    /// Counted from 1.
    pub(crate) number: u64,
    /// Who wrote it, and who wrote the segment before it. Each leader that continues a series has a
    /// higher number, so the last segments of a deposed leader do no harm.
    pub(crate) writer: u64,
    pub(crate) previous: u64,
    /// The times of its first and its last mark; 0 without marks.
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) has_flush: bool,
}

impl SegmentName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let numbers = name.strip_prefix("log-")?.strip_suffix(".zst")?;
        let has_flush = numbers.ends_with("-flush");
        let numbers = numbers.trim_end_matches("-flush").split('-').map(|it| it.parse().ok());
        let [number, writer, previous, first_ms, last_ms] =
            numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()?;
        let parsed = Self { number, writer, previous, first_ms, last_ms, has_flush };
        (number > 0 && parsed.to_string() == name).then_some(parsed)
    }

    pub(crate) fn timeline(&self) -> Timeline {
        Timeline::of(self.writer)
    }

    pub(crate) fn has_marks(&self) -> bool {
        self.last_ms != 0
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, writer, previous, first_ms, last_ms, has_flush } = self;
        let flush = if *has_flush { "-flush" } else { "" };
        write!(f, "log-{number:010}-{writer}-{previous}-{first_ms}-{last_ms}{flush}.zst")
    }
}

/// A file that says how far a log is stored without a hole: `last-WRITER-NUMBER-TIME`. It has its
/// own name as its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EndName {
    /// Those of the segment.
    pub(crate) writer: u64,
    pub(crate) number: u64,
    /// The time of the last mark so far; 0 if there is none.
    pub(crate) marked_ms: u64,
}

impl EndName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let numbers = name.strip_prefix("last-")?.split('-').map(|it| it.parse().ok());
        let [writer, number, marked_ms] = numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()?;
        Some(Self { writer, number, marked_ms }).filter(|parsed| parsed.to_string() == name)
    }
}

impl fmt::Display for EndName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "last-{}-{}-{}", self.writer, self.number, self.marked_ms)
    }
}

/// The segments that make up a log, in their order, and the number of one that is missing. The log
/// then ends before it.
pub(crate) fn chain(mut all: Vec<SegmentName>) -> (Vec<SegmentName>, Option<u64>) {
    let mut missing = None;
    all.sort_unstable_by_key(|name| (name.writer, name.number));
    let mut chain = Vec::new();
    while let Some(&last) = chain.last().or(all.last()) {
        if chain.is_empty() {
            chain.push(last);
        }
        if last.number == 1 {
            break;
        }
        let wanted = (last.previous, last.number - 1);
        match all.binary_search_by_key(&wanted, |name| (name.writer, name.number)) {
            Ok(place) => chain.push(all[place]),
            Err(_) => {
                missing = Some(wanted.1);
                all.retain(|name| name.number < wanted.1);
                chain.clear();
            }
        }
    }
    chain.reverse();
    (chain, missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_names_are_recognised() {
        let name = SeriesName::new(1_799_157_807_020, Kind::Manual);
        assert_eq!(name.to_string(), "20270105T140327.020Z-manual");
        assert_eq!(SeriesName::parse(&name.to_string()), Some(name));
        for other in ["photos", "2027Z-manual", "20270105T140327.020Z-manual.old"] {
            assert_eq!(SeriesName::parse(other), None);
        }
        assert!(SegmentName::parse("log-0000000002-7-5-10-20-flush.zst").is_some());
        assert_eq!(SegmentName::parse("log-2-7-5-10-20.zst"), None);
    }

    #[test]
    fn timelines_are_in_the_order_of_terms_and_after_all_writers_of_older_releases() {
        let writers =
            [(1, 0), (1, 1), (1, u64::MAX), (2, 0), (1_799_157_807_020, 0), (u64::MAX, 0)]
                .map(|(term, steps)| Timeline::new(term, steps).first_writer() + 1);
        let all = [&[1_799_157_807_020][..], &writers].concat().into_iter().map(Timeline::of);
        assert!(all.is_sorted_by(|one, next| one < next));
        assert_eq!(Timeline::of(writers[0] + 1000), Timeline::new(1, 0));
    }

    #[test]
    fn a_log_follows_the_last_writer_and_ends_before_a_missing_segment() {
        let chained = |names: &[(u64, u64, u64)]| {
            let name = |&(number, writer, previous)| SegmentName {
                number,
                writer,
                previous,
                first_ms: 0,
                last_ms: 0,
                has_flush: false,
            };
            let (chain, missing) = chain(names.iter().map(name).collect());
            (chain.iter().map(|name| name.writer).collect::<Vec<_>>(), missing)
        };
        // The deposed writer 1 went on, and the segment of writer 2 arrived after 3 had begun.
        let raced = [(1, 1, 0), (2, 1, 1), (3, 1, 1), (4, 1, 1), (2, 2, 1), (3, 3, 1)];
        assert_eq!(chained(&raced), (vec![1, 1, 3], None));
        assert_eq!(chained(&[(1, 1, 0), (2, 1, 1), (4, 1, 1)]), (vec![1, 1], Some(3)));
        assert_eq!(chained(&[(2, 1, 1)]), (vec![], Some(1)));
        assert_eq!(chained(&[]), (vec![], None));
    }
}
