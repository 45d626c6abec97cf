//! Turns what an operator asks for into a complete declaration, and a product into one.

use std::collections::{BTreeMap, BTreeSet};

use api::plan_shape_request::Mode;
use codis_conventions::text::count;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::limits::{GROUP_SERVERS_MAX, SLOT_COUNT, SPARES_MAX};
use codis_state::spares::members;
use codis_state::{goal, server_address};

use super::zones;

/// The size of the groups of a new product, unless the operator gives one.
const SIZE_USUAL: usize = 2;

/// The shape that an operator wants.
#[derive(Debug, Default)]
pub(in crate::server) struct Wanted {
    /// All servers that stay in the product, with canonical addresses.
    pub(in crate::server) servers: Vec<api::DeclaredServer>,
    pub(super) groups: usize,
    /// The servers per group. `None` if each group keeps its number.
    pub(super) size: Option<usize>,
    /// The servers that are given in order to join groups.
    pub(super) added: BTreeSet<String>,
    /// The servers whose data may be deleted.
    pub(super) wipe: BTreeSet<String>,
    pub(super) mode: Mode,
    /// See `PlanShapeRequest.prune`.
    pub(super) prunes: bool,
    /// `create` has found a product that has changed since it was created.
    pub(super) is_outdated: bool,
}

/// The servers that the running goal has yet to put into their groups.
pub(in crate::server) fn joiners<'a>(
    data: &'a pb::State,
) -> impl Iterator<Item = &'a pb::goal::Join> {
    let waits = |goal: &pb::Goal, join: &pb::goal::Join| match data.spares.get(&join.address) {
        Some(spare) => !spare.leaves && spare.former.is_none(),
        None => giver(data, goal, join).is_some(),
    };
    let of_goal = move |goal: &'a pb::Goal| goal.joins.iter().filter(move |it| waits(goal, it));
    goal::running(data).into_iter().flat_map(of_goal)
}

/// The group that a server has yet to leave before it can join another one.
pub(super) fn giver(data: &pb::State, goal: &pb::Goal, join: &pb::goal::Join) -> Option<u32> {
    goal.leaves.iter().find(|leave| leave.address == join.address)?;
    let has_it = |group: &&pb::Group| group.servers.iter().any(|it| it.address == join.address);
    data.groups.values().find(has_it).map(|group| group.id).filter(|id| *id != join.group)
}

/// Whether the running goal takes a server out of a group.
pub(super) fn leaves(data: &pb::State, group: u32, server: &pb::Server) -> bool {
    goal::running(data).is_some_and(|goal| goal::leave_of(goal, group, &server.address).is_some())
}

/// The servers of each group, the master first.
type Membership<'a> = BTreeMap<u32, Vec<&'a str>>;

/// The groups once the goal is reached.
fn membership(data: &pb::State) -> Membership<'_> {
    let goal = goal::running(data);
    let mut groups = Membership::new();
    for group in data.groups.values() {
        let staying = members(group).filter(|server| !leaves(data, group.id, server));
        groups.insert(group.id, staying.map(|it| it.address.as_str()).collect());
    }
    joiners(data).for_each(|join| groups.entry(join.group).or_default().push(&join.address));
    groups.retain(|id, servers| {
        !servers.is_empty() && goal.is_none_or(|it| !it.drained.contains(id))
    });
    groups
}

/// The size that most groups have; the larger one of two.
pub(super) fn usual_size(data: &pb::State) -> usize {
    let mut counts = BTreeMap::<usize, usize>::new();
    membership(data).values().for_each(|servers| *counts.entry(servers.len()).or_default() += 1);
    counts.into_iter().max_by_key(|(size, count)| (*count, *size)).map_or(SIZE_USUAL, |it| it.0)
}

/// The product as it is when the goal is reached.
pub(in crate::server) fn declaration(data: &pb::State) -> api::Declaration {
    let (groups, goal) = (membership(data), goal::running(data).cloned().unwrap_or_default());
    let servers = data.groups.values().flat_map(|group| &group.servers);
    let mut zones: BTreeMap<&str, &String> =
        servers.map(|it| (&*it.address, &it.datacenter)).collect();
    let spares = data.spares.iter().filter(|(_, spare)| !spare.leaves);
    zones.extend(spares.map(|(address, spare)| (address.as_str(), &spare.datacenter)));
    for leave in goal.leaves.iter().filter(|leave| !leave.to_pool) {
        zones.remove(leave.address.as_str());
    }
    let mut servers: Vec<_> =
        groups.values().flatten().filter_map(|it| zones.remove_entry(it)).collect();
    servers.extend(zones);
    let declared = |(addr, zone): (&str, &String)| api::DeclaredServer {
        addr: addr.to_owned(),
        datacenter: Some(zone.clone()),
        gid: 0,
    };
    let sizes: BTreeSet<usize> = groups.values().map(Vec::len).collect();
    let replicas = sizes.first().filter(|_| sizes.len() == 1).map(|size| size - 1);
    let placement = data.placement.clone().unwrap_or_default();
    let rules = placement.change.map_or(placement.rules, |change| change.rules);
    api::Declaration {
        product: data.product.clone(),
        groups: u32::try_from(groups.len()).ok(),
        replicas: replicas.and_then(|replicas| u32::try_from(replicas).ok()),
        servers: servers.into_iter().map(declared).collect(),
        settings: data.settings.clone().into_iter().chain(goal.settings).collect(),
        server_settings: data
            .server_settings
            .clone()
            .into_iter()
            .chain(goal.server_settings)
            .collect(),
        placement: goal.placement.or(Some(pb::goal::Rules { rules })),
        users: crate::server::admin::users::declared::of(data),
    }
}

impl Wanted {
    /// Reads a request. The error says what is wrong with it.
    pub(in crate::server) fn of(
        data: &pb::State,
        request: &api::PlanShapeRequest,
    ) -> Result<Self, String> {
        let given = request.declaration.clone().unwrap_or_default();
        if !["", data.product.as_str()].contains(&given.product.as_str()) {
            let (other, own) = (given.product, &data.product);
            return Err(format!(
                "this is about product {other:?}, but the metadata group has {own:?}: check --meta"
            ));
        }
        if given.servers.len().max(request.wipe.len()) > SPARES_MAX {
            return Err(format!("at most {SPARES_MAX} servers can be declared"));
        }
        let canonical = |text: &String| server_address(text).map_err(|refusal| refusal.message);
        let (mut servers, mut listed) = (given.servers, BTreeSet::new());
        for server in &mut servers {
            server.addr = canonical(&server.addr)?;
            if !listed.insert(server.addr.clone()) {
                return Err(format!("{} is listed twice", server.addr));
            }
        }
        let zones = servers.iter().filter_map(|it| Some((&*it.addr, it.datacenter.as_deref()?)));
        zones::check(data, zones.collect()).map_err(|clash| clash.to_string())?;
        let size = given.replicas.map(|replicas| replicas as usize + 1);
        if size > Some(GROUP_SERVERS_MAX) {
            return Err(format!("a group can have at most {} replicas", GROUP_SERVERS_MAX - 1));
        }
        let (groups, mode) = (given.groups.map(|groups| groups as usize), request.mode());
        let wipe = request.wipe.iter().map(canonical).collect::<Result<_, _>>()?;
        let mut wanted =
            Self { servers, size, wipe, mode, prunes: request.prune, ..Self::default() };
        wanted.groups = match mode {
            Mode::Apply | Mode::Shrink => {
                groups.ok_or("the declaration must give the number of groups")?
            }
            Mode::Create => wanted.create(data, &listed)?,
            Mode::Scale => wanted.scale(data, groups)?,
        };
        if !(1..=SLOT_COUNT).contains(&wanted.groups) {
            return Err(format!("a product needs 1 to {SLOT_COUNT} groups, not {}", wanted.groups));
        }
        match wanted.wipe.iter().find(|it| wanted.servers.iter().all(|one| one.addr != **it)) {
            Some(unknown) => Err(format!("{unknown} is to be wiped, but is not among the servers")),
            None => Ok(wanted),
        }
    }

    /// Completes a request to create the groups, and returns their number.
    fn create(&mut self, data: &pb::State, listed: &BTreeSet<String>) -> Result<usize, String> {
        let present = membership(data);
        if let Some(other) = present.values().flatten().find(|address| !listed.contains(**address))
        {
            let known = declaration(data).servers;
            if !listed.iter().all(|address| known.iter().any(|known| known.addr == *address)) {
                return Err(format!(
                    "the product has groups already, with {other} among their servers: use \
                     `codis-admin scale` or `codis-admin apply`"
                ));
            }
            // The product has grown or healed since it was created.
            (self.servers, self.size, self.is_outdated) = (known, None, true);
            return Ok(present.len());
        }
        let size = *self.size.get_or_insert(SIZE_USUAL);
        if listed.is_empty() || !listed.len().is_multiple_of(size) {
            return Err(format!(
                "{} cannot form groups of {size}: give a multiple of {size}, or change --replicas",
                count(listed.len(), "server")
            ));
        }
        let groups = listed.len() / size;
        let sizes = || present.values().map(Vec::len);
        if present.len() > groups || sizes().any(|known| known > size) {
            return Err(
                "the product has these servers in other groups already: use `codis-admin scale`"
                    .into(),
            );
        }
        self.add_known(data);
        // A script that creates the product at each start must not undo `scale`.
        let is_finished = data.has_served && !present.is_empty() && goal::running(data).is_none();
        match self.added.first().filter(|_| is_finished) {
            Some(new) => Err(format!(
                "the product has groups already, and {new} is in none: use `codis-admin scale --add`"
            )),
            None => Ok(groups),
        }
    }

    /// Completes a request to scale, and returns the number of groups.
    fn scale(&mut self, data: &pb::State, groups: Option<usize>) -> Result<usize, String> {
        let present = membership(data);
        let listed: BTreeSet<String> = self.servers.iter().map(|it| it.addr.clone()).collect();
        self.add_known(data);
        if groups.or(self.size).is_none()
            && let Some((groups, size)) = self.resumed(data, &present, &listed)?
        {
            self.size = Some(size);
            return Ok(groups);
        }
        let (grouped, added) = (present.values().flatten().count(), self.added.len());
        Ok(groups.unwrap_or(match self.size {
            _ if added == 0 => present.len(),
            Some(size) => ((grouped + added) / size).max(present.len()).max(1),
            None => (present.len() + added / usual_size(data)).max(1),
        }))
    }

    /// The number and the size of the groups, if a cancelled goal has placed the listed servers in
    /// part. What new groups lack is then in the pool, or in the groups that were to give it.
    fn resumed(
        &self,
        data: &pb::State,
        present: &Membership<'_>,
        listed: &BTreeSet<String>,
    ) -> Result<Option<(usize, usize)>, String> {
        let has_slots = |id: u32| data.slots.iter().any(|slot| slot.group == id);
        let (old, new): (Vec<_>, Vec<_>) = present.iter().partition(|(id, _)| has_slots(**id));
        let Some(least) = old.iter().map(|it| it.1.len()).min() else { return Ok(None) };
        let short = new.iter().find(|(_, servers)| {
            servers.len() < least && servers.iter().any(|address| listed.contains(*address))
        });
        let added = self.added.len();
        if short.is_none() && (added == listed.len() || added.is_multiple_of(least)) {
            return Ok(None);
        }
        // Only a group that exists may take spares: a listed server may be one after a failure.
        let placed = present.values().flatten().count() + added;
        let possible = placed..=if short.is_some() { self.servers.len() } else { placed };
        let fits = |size: &usize| {
            listed.len().is_multiple_of(*size)
                && possible.contains(&(size * old.len() + listed.len()))
        };
        match ((2..=least).rev().find(fits), short) {
            (Some(size), _) => Ok(Some((present.len().max(old.len() + listed.len() / size), size))),
            (None, Some((id, _))) => Err(format!(
                "group {id} has fewer servers than the others: add a server, or give --groups and \
                 --replicas"
            )),
            (None, None) => Ok(None),
        }
    }

    /// Takes the listed servers for additions to those that the product has.
    fn add_known(&mut self, data: &pb::State) {
        let groups = membership(data);
        let grouped: BTreeSet<&str> = groups.values().flatten().copied().collect();
        let is_away =
            |address: &str| data.spares.get(address).is_some_and(|it| it.former.is_some());
        let listed: BTreeSet<String> = self.servers.iter().map(|it| it.addr.clone()).collect();
        self.added = listed
            .iter()
            .filter(|it| !grouped.contains(it.as_str()) && !is_away(it))
            .cloned()
            .collect();
        let (mut joining, mut others): (Vec<_>, Vec<_>) = declaration(data)
            .servers
            .into_iter()
            .filter(|known| !listed.contains(&known.addr))
            .partition(|known| grouped.contains(known.addr.as_str()));
        self.servers.append(&mut joining);
        self.servers.append(&mut others);
    }
}
