//! The roles of a product in a pair, as a state machine that knows no servers.
//!
//! ```text
//!            BeginYield             EndYield             Force, or LastMoment
//! PRIMARY ───────────────> YIELDING ─────────> STANDBY ─────────────────────> PROMOTING
//!    │  ▲ <─────────────── AbortYield             ▲                               │
//!    │  └─────────────────────────────────────────┼────────────── Promoted ───────┘
//!    └──> DEPOSED ─────────── Follow ─────────────┘
//!   HeardOfPrimary
//! ```
//!
//! Two numbers order the messages between the products. The *id* names a pairing, and only rises.
//! Within a pairing, the *generation* rises with each promotion.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::pairing::Phase;

use crate::refusal::Refusal;

/// How far a promotion raises the generation. A forced one wins against a switchover.
pub(super) const SWITCHOVER_GENERATIONS: u64 = 1;
const FORCED_GENERATIONS: u64 = 2;

/// The fields of [`pb::Pairing`] that decide who takes writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Role {
    /// `None` without a pairing.
    pub(super) phase: Option<Phase>,
    pub(super) id: u64,
    pub(super) id_last: u64,
    pub(super) generation: u64,
    pub(super) hands_over: bool,
}

/// What changes a role.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// The other product asks to be the standby.
    Accept {
        id: u64,
    },
    /// The other product has accepted this one.
    Follow {
        id: u64,
        generation: u64,
    },
    Forget,
    /// The other product of this pairing takes writes. With `has_all_writes`, it has all that this
    /// one has handed over.
    HeardOfPrimary {
        generation: u64,
        has_all_writes: bool,
    },
    BeginYield {
        id: u64,
    },
    AbortYield,
    EndYield,
    /// The primary of this generation has yielded, and all its writes are here.
    LastMoment {
        generation: u64,
    },
    Force,
    Promoted,
}

impl Event {
    /// The phases in which it can happen, and the words for that.
    fn rule(self) -> (&'static [Phase], &'static str) {
        use Phase::{Deposed, Primary, Promoting, Standby, Yielding};
        match self {
            Self::Accept { .. } => (&[Primary], "only a primary can have a standby"),
            Self::Follow { .. } => {
                (&[Primary, Standby, Deposed], "only a product at rest can begin to follow")
            }
            Self::Forget => (&[Primary], "only a primary can forget its standby"),
            Self::HeardOfPrimary { .. } => {
                (&[Primary, Yielding, Standby, Promoting, Deposed], "only a pair has news")
            }
            Self::BeginYield { .. } => (&[Primary], "only a primary can step down"),
            Self::AbortYield => (&[Yielding], "no switchover can be rolled back"),
            Self::EndYield => {
                (&[Yielding], "only a primary in a switchover can become its standby")
            }
            Self::LastMoment { .. } => (&[Standby], "only a standby releases moments"),
            Self::Force => (&[Standby, Promoting, Deposed], "only a standby can be promoted"),
            Self::Promoted => (&[Promoting], "no promotion can be completed"),
        }
    }
}

fn outdated() -> Refusal {
    let message = "the two products have changed their pairing or their roles meanwhile: see \
                   `codis-admin standby status` at both, and repeat the command";
    Refusal::new(Code::StandbyPhase, message)
}

impl Role {
    pub(super) fn of(data: &pb::State) -> Self {
        let alone = Self { id_last: data.pairing_id_last, ..Self::default() };
        data.pairing.as_ref().map_or(alone, |pairing| Self {
            phase: Some(pairing.phase()),
            id: pairing.id,
            generation: pairing.generation,
            hands_over: pairing.hands_over,
            ..alone
        })
    }

    pub(super) fn store(self, data: &mut pb::State) {
        data.pairing_id_last = self.id_last;
        if !matches!(self.phase, Some(Phase::Primary | Phase::Yielding)) {
            super::holds::forget(data);
        }
        let Some(phase) = self.phase else { return data.pairing = None };
        let pairing = data.pairing.get_or_insert_default();
        pairing.set_phase(phase);
        (pairing.id, pairing.generation, pairing.hands_over) =
            (self.id, self.generation, self.hands_over);
    }

    /// Whether it is a standby without writes of its own.
    pub(super) fn is_following(self) -> bool {
        self.phase == Some(Phase::Standby) && !self.hands_over
    }

    /// Refuses unless it is in one of these phases. `rule` says why it must be.
    pub(super) fn need(self, phases: &[Phase], rule: &str) -> Result<(), Refusal> {
        let is = match self.phase {
            Some(phase) if phases.contains(&phase) => return Ok(()),
            None => "is no standby, and has none",
            Some(Phase::Primary) => "is the primary",
            Some(Phase::Yielding) => "is stepping down in a switchover",
            Some(Phase::Standby) => "is a standby",
            Some(Phase::Promoting) => "is being promoted",
            Some(Phase::Deposed) => "has been replaced as the primary",
        };
        let message = format!("{rule}, but this product {is}: see `codis-admin standby status`");
        Err(Refusal::new(Code::StandbyPhase, message))
    }

    /// The role after an event.
    pub(super) fn after(self, event: Event) -> Result<Self, Refusal> {
        let begins_pair = matches!(event, Event::Accept { .. } | Event::Follow { .. });
        if self.phase.is_some() || !begins_pair {
            let (phases, rule) = event.rule();
            self.need(phases, rule)?;
        }
        let to = |phase| Self { phase: Some(phase), ..self };
        let promoted = |phase, generations| Self {
            generation: self.generation.saturating_add(generations),
            ..to(phase)
        };
        Ok(match event {
            Event::Accept { id } if self.phase.is_some() && id == self.id => self,
            Event::Accept { id } => to(Phase::Primary).paired_anew(id)?,
            Event::Follow { id, .. } if id != 0 && id == self.id && self.is_following() => self,
            Event::Follow { id, generation } => {
                Self { generation, hands_over: false, ..to(Phase::Standby) }.paired_anew(id)?
            }
            Event::Forget => Self { id_last: self.id_last, ..Self::default() },
            Event::HeardOfPrimary { generation, has_all_writes } => {
                self.heard_of_primary(generation, has_all_writes)
            }
            Event::BeginYield { id } if id != self.id => return Err(outdated()),
            Event::BeginYield { .. } => to(Phase::Yielding),
            Event::AbortYield => to(Phase::Primary),
            Event::EndYield => Self { hands_over: true, ..to(Phase::Standby) },
            // That primary has been promoted again since.
            Event::LastMoment { generation } if generation != self.generation => {
                return Err(outdated());
            }
            Event::LastMoment { .. } => promoted(Phase::Promoting, SWITCHOVER_GENERATIONS),
            Event::Force => match self.phase {
                Some(Phase::Promoting) => self,
                // Its servers are masters still.
                Some(Phase::Deposed) => promoted(Phase::Primary, FORCED_GENERATIONS),
                _ => promoted(Phase::Promoting, FORCED_GENERATIONS),
            },
            Event::Promoted => Self { hands_over: false, ..to(Phase::Primary) },
        })
    }

    /// A product of release 0.5 has no ids, so 0 may follow anything but a pairing with one.
    fn paired_anew(self, id: u64) -> Result<Self, Refusal> {
        match id > self.id_last || (id, self.id) == (0, 0) {
            true => Ok(Self { id, id_last: id.max(self.id_last), ..self }),
            false => Err(outdated()),
        }
    }

    fn heard_of_primary(self, generation: u64, has_all_writes: bool) -> Self {
        match self.phase {
            _ if generation <= self.generation => self,
            // A promotion is completed first, and the next greeting settles the rest.
            None | Some(Phase::Promoting) => self,
            // It keeps its last writes until an operator decides. Its servers are replicas already.
            Some(Phase::Standby) if self.hands_over && !has_all_writes => self,
            Some(Phase::Standby) => Self { generation, hands_over: false, ..self },
            Some(Phase::Primary | Phase::Yielding | Phase::Deposed) => {
                Self { generation, phase: Some(Phase::Deposed), ..self }
            }
        }
    }
}
