//! SCRIPT and FUNCTION on all masters. They keep the scripts of all masters the same, together with
//! [`crate::engine::core::servers::scripts`].

use super::{FanOuts, Part, Work};
use crate::engine::core::{Call, Core, Flow};
use crate::engine::effect::Effect;
use crate::engine::features::fanout::check;
use crate::ids::BackendId;
use crate::resp::{read, write};
use codis_state::scripts::News;

impl FanOuts {
    /// Sends requests to all masters, on connections on which no scripts run.
    pub(super) fn ask_controllers(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        work: Work,
        requests: &[&[u8]],
    ) -> Flow {
        let Call { session, id, .. } = call;
        let masters = core.masters();
        if masters.is_empty() {
            return core.refuse_nowhere(session, id);
        }
        let mut lanes = Vec::new();
        for master in masters {
            lanes.push((master.number, core.controller(master.server)));
        }
        // Nothing runs at a server that is down.
        if lanes.iter().any(|(_, backend)| core.backends[*backend].takes_requests()) {
            lanes.retain(|(_, backend)| core.backends[*backend].takes_requests());
        }
        let backends: Vec<BackendId> = lanes.iter().map(|(_, backend)| *backend).collect();
        if let Err(flow) = check(core, session, id, &backends) {
            return flow;
        }
        let fan = self.begin(core, session, id, work);
        for (group, backend) in lanes {
            requests.iter().for_each(|request| self.put(core, fan, group, backend, request));
        }
        Flow::Next
    }

    /// Ends SCRIPT LOAD or SCRIPT FLUSH. No shard runs a script that it does not know, so the reply
    /// waits until all have the `news`.
    pub(super) fn share_scripts(
        &mut self,
        core: &mut Core,
        index: u32,
        news: Option<News>,
        reply: Vec<u8>,
    ) {
        let Some(news) = news else { return self.end_fan(core, index, &reply) };
        core.effects.push(Effect::Scripts { news, waiter: Some(index) });
        self.fans[index as usize].work = Work::Shared(reply);
    }

    /// See [`Engine::on_scripts_shared`](crate::engine::Engine::on_scripts_shared).
    pub(crate) fn on_scripts_shared(&mut self, core: &mut Core, index: u32) {
        if self.fans.get(index as usize).is_some_and(|fan| matches!(fan.work, Work::Shared(_))) {
            self.on_fan_answered(core, index);
        }
    }
}

/// Handles the replies of all masters to SCRIPT EXISTS. A script exists if it can be called:
/// all masters have it, or this shard can load it on those that do not.
pub(super) fn on_scripts_exist(core: &Core, names: &[Vec<u8>], parts: &[Part]) -> Vec<u8> {
    let mut on_all_masters = vec![true; names.len()];
    for part in parts {
        let Some(elements) = read::elements(&part.reply) else { return part.reply.clone() };
        for (on_all_masters, element) in on_all_masters.iter_mut().zip(elements) {
            *on_all_masters &= read::integer(element) == Some(1);
        }
    }
    let mut out = Vec::new();
    write::array(&mut out, names.len());
    for (name, on_all_masters) in names.iter().zip(on_all_masters) {
        let exists = on_all_masters && !core.is_unknown_script(name) || core.scripts.has(name);
        write::integer(&mut out, i64::from(exists));
    }
    out
}
