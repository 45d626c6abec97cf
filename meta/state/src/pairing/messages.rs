//! What a product says to the other one, and what it makes of that one's words. A message may come
//! late, twice or never.

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Site;
use pb::pairing::Phase;
use pb::pairing_change::{Empty, Heard, Step};

use super::roles::Role;
use super::{peer_cluster, phase};
use crate::version::{PREVIOUS, V6};

/// What a product says about itself, without its members.
#[must_use]
pub fn site(data: &pb::State) -> Site {
    let pb::Pairing { phase, peer, advertised, generation, moment, id, .. } =
        data.pairing.clone().unwrap_or_default();
    let (product, cluster) = (data.product.clone(), data.cluster);
    let servers = data.groups.values().flat_map(|group| &group.servers);
    Site {
        product: Some(pb::Peer { product, cluster, addresses: advertised, is_direct: false }),
        phase,
        generation,
        moment,
        peer_cluster: peer.map_or(0, |peer| peer.cluster),
        run_ids: servers.map(|it| it.run_id.clone()).filter(|it| !it.is_empty()).collect(),
        pairing_id: id,
        pairing_id_last: (data.version >= V6).then_some(data.pairing_id_last),
        ..Site::default()
    }
}

/// Refuses a site whose release is too old for a pair with this one.
///
/// # Errors
/// The step that the operator has to take.
pub fn check_release(other: &Site) -> Result<(), String> {
    // Cluster version 6 has added the field.
    other.pairing_id_last.map(drop).ok_or_else(|| {
        format!(
            "the other site has a cluster version before {PREVIOUS}: upgrade all its members and \
             proxies"
        )
    })
}

/// The cluster id of a site.
#[must_use]
pub fn cluster_of(site: &Site) -> u64 {
    site.product.as_ref().map_or(0, |product| product.cluster)
}

/// Whether each of the two names the other as its peer, in whichever pairing.
#[must_use]
pub fn is_peer(data: &pb::State, other: &Site) -> bool {
    let names_it = data.pairing.as_ref().is_some_and(|it| peer_cluster(it) == cluster_of(other));
    names_it && other.peer_cluster == data.cluster
}

fn is_of_pairing(data: &pb::State, other: &Site) -> bool {
    is_peer(data, other) && other.pairing_id == Role::of(data).id
}

/// Whether both are in the same pairing, and know of the same promotions.
#[must_use]
pub fn is_in_step(data: &pb::State, other: &Site) -> bool {
    is_of_pairing(data, other) && other.generation == Role::of(data).generation
}

/// Whether both take writes, and no greeting ends that.
#[must_use]
pub fn is_rival(data: &pb::State, other: &Site) -> bool {
    let are_primaries = [phase(data), other.phase()] == [Phase::Primary; 2];
    let is_ordered = is_of_pairing(data, other) && !is_in_step(data, other);
    are_primaries && is_peer(data, other) && !is_ordered
}

/// The id of the pairing in which a product would follow a primary.
#[must_use]
pub fn pairing_id_with(data: &pb::State, primary: &Site) -> u64 {
    let role = Role::of(data);
    match primary.pairing_id_last.filter(|_| data.version >= V6) {
        // A repeated command that fails half way must not part the two.
        Some(_) if role.is_following() && is_in_step(data, primary) => role.id,
        Some(id_last) => id_last.max(role.id_last).saturating_add(1),
        None => 0,
    }
}

/// The change that records a greeting; `None` unless that is of this product's pairing.
#[must_use]
pub fn greeted(data: &pb::State, other: &Site) -> Option<pb::PairingChange> {
    let step = Step::Heard(Heard {
        cluster: cluster_of(other),
        generation: (other.phase() == Phase::Primary).then_some(other.generation),
        moment: other.moment.clone(),
        members: other.members.clone(),
    });
    is_of_pairing(data, other).then(|| asked_by(other, step))
}

/// The change that begins a switchover; `None` unless the caller is this product's standby.
#[must_use]
pub fn asked_to_yield(data: &pb::State, caller: &Site) -> Option<pb::PairingChange> {
    let is_standby = caller.phase() == Phase::Standby && is_in_step(data, caller);
    is_standby.then(|| asked_by(caller, Step::BeginYield(Empty {})))
}

/// A step that counts only in the pairing which the other product has named.
#[must_use]
pub fn asked_by(other: &Site, step: Step) -> pb::PairingChange {
    pb::PairingChange { step: Some(step), pairing_id: other.pairing_id }
}
