//! Keys that are too large for one step: they are copied in pieces, and kept up to date from then
//! on.
//!
//! A small key that is written to is copied again as a whole. For a large key, the commands show
//! which part has changed, and only that is copied again: an element, an end of a list, a range of
//! a string. If a command does not show it, the copy starts over, and the key is measured again. So
//! even a large key that is constantly written to is kept up to date, and clients never wait for
//! it.
//!
//! The target's copy has the key's own name, because no client reads the slot there yet. It gets
//! the key's time to live last, when clients can no longer write. Otherwise, it could expire
//! although a client has just renewed the key at the source.

mod chunk;
mod elements;
pub(super) mod known;
mod list;
mod stream;
mod text;

use codis_replication::Command;

use super::usage::Usage;
use codis_client::{Request, Value};
use elements::{Elements, Kind};
use list::List;
use stream::Stream;
use text::Text;

pub(super) use text::PIECE;

/// The maximum number of elements in one step.
const ELEMENTS_MAX: u64 = codis_replication::value::PIECE_ELEMENTS as u64;

/// The result of following a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Noted {
    /// The changed part will be copied again.
    Kept,
    /// The changed part is unknown.
    Lost,
}

#[derive(Debug)]
enum Content {
    Elements(Elements),
    List(List),
    Text(Text),
    Stream(Stream),
}

/// What decides how a large key is copied.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Means {
    /// Pieces include everything that the source knows about the value. See [`known`].
    pub(super) is_exact: bool,
    /// Fields of hashes can have a time to live.
    pub(super) field_ttl: bool,
    /// A large command would fill the target's replication buffer.
    pub(super) has_replicas: bool,
    pub(super) is_same_release: bool,
    /// The target cannot read the format of the source, and may lack its newer commands.
    pub(super) is_converted: bool,
    /// The size of the key when its copy begins.
    pub(super) size: u64,
    /// What the copy gets when it is complete.
    pub(super) usage: Option<Usage>,
}

/// A copy of a large key.
#[derive(Debug)]
pub(super) struct Mirror {
    content: Content,
    /// Something has been written to the target.
    begun: bool,
    size: u64,
    usage: Option<Usage>,
    /// A client has written to the key.
    is_written: bool,
}

impl Mirror {
    /// Creates the copy for a key of a type as reported by TYPE. `None` if keys of this type are
    /// copied as a whole.
    pub(super) fn of(kind: &[u8], means: Means) -> Option<Mirror> {
        let elements = |kind| Content::Elements(Elements::new(kind, means.field_ttl));
        let content = match kind {
            b"stream" => Content::Stream(Stream::new(
                means.is_exact && means.has_replicas && means.is_same_release,
                means.is_converted,
            )),
            _ if !means.is_exact => return None,
            b"hash" => elements(Kind::Hash),
            b"set" => elements(Kind::Set),
            b"zset" => elements(Kind::Zset),
            b"list" => Content::List(List::new()),
            b"string" => Content::Text(Text::new(means.has_replicas)),
            _ => return None,
        };
        let Means { size, usage, .. } = means;
        Some(Mirror { content, begun: false, size, usage, is_written: false })
    }

    /// The size of the key when its copy began.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Whether the target has any part of the key.
    pub(super) fn is_begun(&self) -> bool {
        // A stream counts when it is restored.
        self.begun || matches!(self.content, Content::Stream(_))
    }

    /// Whether the target has what the source had when it was last read, except for the time to
    /// live.
    pub(super) fn is_equal(&self) -> bool {
        match &self.content {
            Content::Elements(elements) => elements.is_equal(),
            Content::List(list) => list.is_equal(),
            Content::Text(text) => text.is_equal(),
            Content::Stream(stream) => stream.is_equal(),
        }
    }

    /// Whether little is left to copy, however much is written to the key.
    pub(super) fn is_nearly_equal(&self) -> bool {
        match &self.content {
            Content::Elements(elements) => elements.is_nearly_equal(),
            Content::List(list) => list.is_nearly_equal(),
            Content::Text(text) => text.is_nearly_equal(),
            Content::Stream(stream) => stream.is_nearly_equal(),
        }
    }

    /// Whether the target has all of the key, except for recent writes. A key that is written to
    /// all the time becomes equal only while clients wait.
    pub(super) fn has_arrived(&self) -> bool {
        if self.is_written { self.is_nearly_equal() } else { self.is_equal() }
    }

    /// Whether it is a string that has to be sent as a whole.
    pub(super) fn is_missing_text(&self) -> bool {
        matches!(&self.content, Content::Text(text) if text.is_missing())
    }

    /// The string has been sent.
    pub(super) fn sent(&mut self, length: u64) {
        if let Content::Text(text) = &mut self.content {
            text.sent(length);
            self.begun = true;
        }
    }

    /// The source has run a command on the key.
    pub(super) fn note(&mut self, key: &[u8], command: &Command<'_>) -> Noted {
        self.is_written = true;
        self.usage.take_if(|usage| matches!(usage, Usage::IdleSeconds(_)));
        if matches!(&*word(command), "EXPIRE" | "EXPIREAT" | "PEXPIRE" | "PEXPIREAT" | "PERSIST") {
            return Noted::Kept;
        }
        match &mut self.content {
            Content::Elements(elements) => elements.note(command),
            Content::List(list) => list.note(key, command),
            Content::Text(text) => text.note(command),
            Content::Stream(stream) => stream.note(command),
        }
    }

    /// Takes the place of `note` while clients wait, if the command removes fields of a hash. These
    /// have expired, and will in the copy too. Returns whether it does.
    pub(super) fn put_aside(&mut self, command: &Command<'_>) -> bool {
        match &mut self.content {
            Content::Elements(elements) => elements.put_aside(command),
            Content::List(_) | Content::Text(_) | Content::Stream(_) => false,
        }
    }

    /// The fields that were put aside count as written from now on.
    pub(super) fn follow_expiry(&mut self) {
        if let Content::Elements(elements) = &mut self.content {
            elements.follow_expiry();
        }
    }

    /// The next requests to the source. They run atomically, together with a request for its
    /// offset.
    pub(super) fn ask(&mut self, key: &[u8]) -> Vec<Request> {
        match &mut self.content {
            Content::Elements(elements) => elements.ask(key),
            Content::List(list) => list.ask(key),
            Content::Text(text) => text.ask(key),
            Content::Stream(stream) => stream.ask(key),
        }
    }

    /// The writes for the target that follow from the answers, as of `offset`. The source's
    /// commands up to there have been passed to `note`. `None` if the key has been replaced.
    pub(super) fn answer(
        &mut self,
        key: &[u8],
        offset: u64,
        answers: Vec<Value>,
    ) -> Option<Vec<Request>> {
        if answers.iter().any(|answer| matches!(answer, Value::Error(_))) {
            return None;
        }
        // The target may have a copy from before the key was large.
        let old = (!self.is_begun()).then(|| vec![b"UNLINK".to_vec(), key.to_vec()]);
        self.begun = true;
        let writes = match &mut self.content {
            Content::Elements(elements) => elements.answer(key, offset, answers),
            Content::List(list) => list.answer(key, offset, answers),
            Content::Text(text) => text.answer(key, answers),
            Content::Stream(stream) => stream.answer(key, offset, answers),
        };
        let is_complete = self.has_arrived();
        let usage = self.usage.take_if(|_| is_complete).map(|usage| usage.set(key));
        Some(old.into_iter().chain(writes?).chain(usage).collect())
    }
}

/// The name of a command, in upper case.
fn word(command: &Command<'_>) -> String {
    String::from_utf8_lossy(command.name()).to_ascii_uppercase()
}

/// Parses a number in an argument.
fn count(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The items of an answer, if it is an array of strings.
fn strings(answer: Value) -> Option<Vec<Vec<u8>>> {
    answer.into_items()?.into_iter().map(Value::into_bytes).collect()
}

#[cfg(test)]
mod tests {
    use codis_replication::CommandStream;

    use super::*;
    use codis_client::{request, resp};

    #[test]
    fn a_copy_gets_no_time_to_live_that_a_client_may_renew() {
        assert!(Mirror::of(b"set", Means::default()).is_none(), "it may have unknown parts");
        let means = Means { is_exact: true, ..Means::default() };
        let mut mirror = Mirror::of(b"set", means).expect("sets are copied in pieces");
        assert_eq!(mirror.ask(b"k").len(), 1);
        let member = Value::Array(vec![Value::Bytes(b"member".to_vec())]);
        let page = Value::Array(vec![Value::Bytes(b"0".to_vec()), member]);
        let writes = mirror.answer(b"k", 0, vec![page]).expect("it is still there");
        assert_eq!(writes, [request(&["UNLINK", "k"]), request(&["SADD", "k", "member"])]);
        assert!(mirror.is_equal());
        let (mut bytes, mut stream) = (Vec::new(), CommandStream::new(0));
        resp::encode(&request(&["PEXPIREAT", "k", "33000000000000"]), &mut bytes);
        stream.feed(&bytes);
        let renewal = stream.next().expect("sound").expect("whole");
        assert_eq!(mirror.note(b"k", &renewal), Noted::Kept);
        assert!(mirror.is_equal());
    }
}
