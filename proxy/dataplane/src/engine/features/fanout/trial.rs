//! Tries function libraries on one master before the others get them.
//!
//! A library runs while it is loaded, so a bad one can stall or crash a server. If it does not load
//! with its checks, that master gets the client's own code. So an error is the one of Redis.

use super::libraries::on_loaded;
use super::{FanOuts, Part, Work, all_lanes, held_back};
use crate::command::FanOut;
use crate::engine::core::{Call, Core, Flow};
use crate::resp::{encode, read};

/// How the errors begin that are about a library's code.
const OF_CODE: [&[u8]; 2] = [b"-ERR Error compiling", b"-ERR Error registering"];

/// How long a step waits before it checks again whether it can run, in microseconds.
const RETRY_US: u64 = 50_000;

/// FUNCTION LOAD or FUNCTION RESTORE, until all masters have got it.
#[derive(Debug, Default)]
pub(super) struct Trial {
    request: Vec<u8>,
    /// The client's request, if `request` has checks.
    original: Option<Vec<u8>>,
    /// The reply of the first master, once it has the libraries.
    first: Option<Part>,
    /// What to do with the replies of all masters.
    then: Option<Box<Work>>,
}

impl FanOuts {
    /// Sends such a request to the first master, if all can take it.
    pub(super) fn try_libraries(&mut self, core: &mut Core, call: Call<'_>, then: Work) -> Flow {
        let Call { session, id, request } = call;
        let (group, backend) = match all_lanes(core, session, id) {
            Ok(lanes) => lanes[0],
            Err(flow) => return flow,
        };
        let (request, original) = match Core::with_library_checks(id, request) {
            Some(checked) => (checked, Some(request.bytes.to_vec())),
            None => (request.bytes.to_vec(), None),
        };
        let mut own = [backend];
        if let Err(flow) = core.keep_apart(session, id, request.len(), &mut own) {
            return flow;
        }
        let trial =
            Trial { request: request.clone(), original, first: None, then: Some(then.into()) };
        let fan = self.begin(core, session, id, Work::Trial(trial));
        self.put(core, fan, group, own[0], &request);
        Flow::Next
    }

    /// Handles the reply of the first master.
    pub(super) fn on_tried(&mut self, core: &mut Core, fan: u32, mut trial: Trial, part: Part) {
        let is_of_code = OF_CODE.iter().any(|start| part.reply.starts_with(start));
        // Other masters may lack it.
        let exists = part.reply.starts_with(b"-ERR Library ")
            && part.reply.ends_with(b" already exists\r\n");
        if let Some(original) = trial.original.take_if(|_| is_of_code) {
            trial.request = original;
        } else if exists || read::error(&part.reply).is_none() {
            trial.first = Some(part);
        } else {
            let reply = on_loaded(core, part.reply);
            return self.end_fan(core, fan, &reply);
        }
        self.continue_trial(core, fan, trial);
    }

    /// Sends the request to the first master again, or to all others.
    pub(super) fn continue_trial(&mut self, core: &mut Core, fan: u32, mut trial: Trial) {
        let (id, lane) = (self.fans[fan as usize].command, self.fans[fan as usize].lane);
        let mut masters = core.masters();
        match &trial.first {
            Some(first) => masters.retain(|master| master.number != first.group),
            None if masters.is_empty() => {
                return self.end_fan(core, fan, &encode::error("ERR no group has slots any more"));
            }
            None => masters.truncate(1),
        }
        if !masters.is_empty() && held_back(core, id, FanOut::Alike).is_some() {
            self.fans[fan as usize].work = Work::Trial(trial);
            return self.suspend(core, fan, RETRY_US);
        }
        let then = trial.then.take_if(|_| trial.first.is_some());
        self.fans[fan as usize].parts.collected.extend(trial.first.take());
        for master in masters {
            let backend = core.lane_to(master.server, lane);
            if core.backends[backend].takes_requests() {
                self.put(core, fan, master.number, backend, &trial.request);
            } else {
                let reply = encode::error(&core.down_text(backend));
                self.fans[fan as usize].parts.collected.push(Part { group: master.number, reply });
            }
        }
        self.fans[fan as usize].work = then.map_or(Work::Trial(trial), |then| *then);
        if self.fans[fan as usize].parts.missing() == 0 {
            self.on_fan_answered(core, fan);
        }
    }
}
