//! The groups to which a session has written, for WAIT and WAITAOF.
//!
//! These commands speak only of the process that took a write. So a session has to know whether
//! such a process was [lost](crate::engine::core::servers::processes) with writes that no WAIT had
//! confirmed.

/// A set of groups. Groups whose numbers differ by 64 count as one, which can only make WAIT ask
/// more masters, or fail needlessly.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Groups(u64);

impl Groups {
    pub(crate) const ALL: Self = Self(u64::MAX);

    #[inline(always)]
    pub(crate) fn insert(&mut self, group: u32) {
        self.0 |= 1 << (group % u64::BITS);
    }

    pub(crate) fn contains(self, group: u32) -> bool {
        self.0 >> (group % u64::BITS) & 1 == 1
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl FromIterator<u32> for Groups {
    fn from_iter<T: IntoIterator<Item = u32>>(groups: T) -> Self {
        let mut all = Self::default();
        groups.into_iter().for_each(|group| all.insert(group));
        all
    }
}

/// The writes of a session.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// Where it has written since WAIT last confirmed its writes, or reported their loss.
    pub(crate) recent: Groups,
    earlier: Groups,
    is_recent_lost: bool,
    is_earlier_lost: bool,
}

impl Written {
    /// The groups that have its writes.
    pub(crate) fn groups(&self) -> Groups {
        Groups(self.recent.0 | self.earlier.0)
    }

    /// Whether WAIT has to fail. A client that repeats WAIT still asks about the same writes, so
    /// only a new write ends that.
    pub(crate) fn may_be_lost(&self) -> bool {
        if self.recent.is_empty() { self.is_earlier_lost } else { self.is_recent_lost }
    }

    /// WAIT has confirmed its writes, or reported their loss.
    pub(crate) fn settle(&mut self) {
        let (earlier, is_earlier_lost) = (self.groups(), self.may_be_lost());
        *self = Self { earlier, is_earlier_lost, ..Self::default() };
    }

    /// These groups may have lost writes.
    pub(crate) fn lose(&mut self, groups: Groups) {
        self.is_recent_lost |= self.recent.meets(groups);
        self.is_earlier_lost |= self.earlier.meets(groups);
    }

    /// Keys have moved from some groups to others.
    pub(crate) fn follow(&mut self, from: Groups, to: Groups) {
        for groups in [&mut self.recent, &mut self.earlier] {
            if groups.meets(from) {
                groups.0 |= to.0;
            }
        }
    }
}
