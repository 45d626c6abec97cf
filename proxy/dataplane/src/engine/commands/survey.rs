//! Asks all masters what only they know, for the proxy's own INFO and CONFIG GET. The replies go
//! to the control thread, which combines them.

use crate::command::{CommandId, ids};
use crate::engine::core::{Core, Kind, Lane};
use crate::engine::effect::Effect;
use crate::ids::BackendId;
use crate::messages::Survey;
use crate::resp::encode;
use codis_conventions::reserved::{COPY_KEY, KEPT_KEYS};
use std::sync::Arc;

/// The requests of a survey. [`Survey`] describes their replies.
fn requests(what: Survey) -> Vec<(CommandId, Vec<u8>)> {
    match what {
        Survey::Config => vec![(ids::CONFIG_GET, encode::request(&[b"CONFIG", b"GET", b"*"]))],
        Survey::Info => {
            let exists = ["EXISTS"].into_iter().chain(KEPT_KEYS).map(str::as_bytes);
            vec![
                (ids::INFO, encode::request(&[b"INFO"])),
                (ids::EXISTS, encode::request(&exists.collect::<Vec<_>>())),
                (ids::HVALS, encode::request(&[b"HVALS", COPY_KEY.as_bytes()])),
            ]
        }
    }
}

/// Sends the requests to every master. One that cannot be asked has errors for replies.
pub(crate) fn ask_masters(core: &mut Core, survey: u32, what: Survey) {
    let requests = requests(what);
    debug_assert_eq!(requests.len(), what.replies());
    for server in core.routes.masters().collect::<Vec<_>>() {
        let backend = core.backend_at(server, Lane::own(0), 0);
        let refusal = match core.backends[backend].takes_requests() {
            false => Some(core.down_text(backend)),
            true => core.is_full(backend).then(|| "ERR too many requests wait for it".to_owned()),
        };
        for (id, request) in &requests {
            match &refusal {
                Some(text) => on_reply(core, backend, survey, &encode::error(text)),
                None => core.ask(backend, *id, Kind::Survey { survey }, request),
            }
        }
    }
}

/// Passes on a master's reply, or the error in its place.
pub(crate) fn on_reply(core: &mut Core, backend: BackendId, survey: u32, reply: &[u8]) {
    let master = Arc::clone(&core.backends[backend].address);
    core.effects.push(Effect::Surveyed { survey, master, reply: reply.to_vec() });
}
