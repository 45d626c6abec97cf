//! Reads the requests in a session's input without running them.

use crate::command::{self, CommandId, LookupError};
use crate::engine::core::Session;
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::resp::{Request, encode, inline};

impl Session {
    /// Calls `visit` with each complete request in its input that may be valid, and with the number
    /// of bytes behind it. The command is `None` if the table lacks it.
    pub(crate) fn waiting_requests(
        &self,
        limits: &Limits,
        mut visit: impl FnMut(Option<CommandId>, &Request<'_>, usize),
    ) {
        let (mut rest, mut progress) = (self.waiting_input(), Progress::default());
        let mut resolve = |request: Request<'_>, behind| match command::resolve(&request) {
            Ok(id) => visit(Some(id), &request, behind),
            Err(LookupError::UnknownCommand) => visit(None, &request, behind),
            Err(LookupError::UnknownSubcommand | LookupError::WrongArity(_)) => {}
        };
        while !rest.is_empty() {
            let len = match parse(rest, &mut progress, limits) {
                Parsed::Complete(len) => {
                    resolve(Request::new(&rest[..len], &progress.args), rest.len() - len);
                    len
                }
                Parsed::Inline(len) => {
                    let Ok(words) = inline::split(&rest[..len]) else { return };
                    let words = Vec::from_iter(words.iter().map(Vec::as_slice));
                    if !words.is_empty() {
                        let (bytes, args) = encode::request_with_args(&words);
                        resolve(Request::new(&bytes, &args), rest.len() - len);
                    }
                    len
                }
                Parsed::Empty(len) => len,
                Parsed::Incomplete | Parsed::Invalid(_) => return,
            };
            rest = &rest[len..];
            progress.clear();
        }
    }
}
