//! What a change does only if the operator has named it.

use codis_proto::admin::v1::Harm;

use crate::{Problem, problem};

/// What a plan is made with, so that it shows the harms that it needs.
pub const OF_PLANS: [Harm; 3] = [Harm::Eviction, Harm::Separation, Harm::ModuleLoss];

/// Why a change is refused without consent to a harm.
#[must_use]
pub fn refusal(harm: Harm) -> Problem {
    match harm {
        Harm::Eviction => problem!(EvictionNotAllowed {}),
        Harm::Separation => problem!(SeparationNotAllowed {}),
        Harm::ModuleLoss => problem!(ModuleLossNotAllowed {}),
        Harm::HiddenKeys | Harm::Unspecified => problem!(HiddenKeysNotAllowed {}),
    }
}

/// The refusals of the harms that are needed, but not allowed.
#[must_use]
pub fn missing(needs: &[Harm], allows: &[i32]) -> Vec<Problem> {
    let missing = needs.iter().filter(|harm| !allows.contains(&i32::from(**harm)));
    missing.map(|harm| refusal(*harm)).collect()
}
