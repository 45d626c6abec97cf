//! Servers that join or leave the product. Operators' calls wait for this work.
//!
//! [`join`] checks a server before it is added, and [`spares`] those of the pool. [`take_over`]
//! removes the marks of another metadata group, and [`release`] those of this one.

pub(crate) mod join;
pub(crate) mod misplaced;
pub(crate) mod release;
pub(crate) mod spares;
pub(crate) mod take_over;
