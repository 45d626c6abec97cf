//! Ids of sessions and backends, and the tables indexed by them.
//!
//! A table reuses the place of a removed entry, so an index alone could refer to the next owner of
//! the place. An [`Id`] is a place and a generation, and a table never gives out the same id twice.
//! An id that outlives its entry finds nothing. This is harmless, so nobody has to be notified when
//! an entry is removed.
//!
//! [`Arena`] gives out ids. [`Table`] stores further data under the ids of an arena. (The crate
//! `slotmap` has both, but never gives memory back, and a shard can have thousands of sessions at
//! one moment and none at the next.)

use std::fmt;
use std::iter::{Enumerate, FilterMap};
use std::marker::PhantomData;
use std::num::NonZeroU32;
use std::ops::{Index, IndexMut};
use std::slice;

/// Marks ids of sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OfSession {}

/// Marks ids of backends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OfBackend {}

/// A client's connection, in its shard.
pub type SessionId = Id<OfSession>;

/// A connection to a server that its shard has or needs. It keeps its id through all attempts to
/// connect.
pub type BackendId = Id<OfBackend>;

/// An id that is never given out twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id<Of> {
    place: u32,
    generation: NonZeroU32,
    of: PhantomData<Of>,
}

impl<Of> Id<Of> {
    /// One bit that [`Id::to_bits`] leaves unset. No process has that many connections.
    pub const FREE_BIT: u64 = 1 << 31;

    #[inline]
    fn new(place: usize, generation: NonZeroU32) -> Self {
        Self { place: place as u32, generation, of: PhantomData }
    }

    #[inline]
    fn place(self) -> usize {
        self.place as usize
    }

    /// The id as a number, for code that stores only numbers. [`Id::FREE_BIT`] is not set.
    #[inline]
    #[must_use]
    pub fn to_bits(self) -> u64 {
        u64::from(self.generation.get()) << 32 | u64::from(self.place)
    }

    /// The inverse of [`Id::to_bits`]; ignores [`Id::FREE_BIT`]. `None` if the number is not an id.
    #[inline]
    #[must_use]
    pub fn from_bits(bits: u64) -> Option<Self> {
        let generation = NonZeroU32::new((bits >> 32) as u32)?;
        Some(Self::new((bits & (Self::FREE_BIT - 1)) as usize, generation))
    }
}

impl<Of> fmt::Display for Id<Of> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.place, self.generation)
    }
}

/// Makes lookups panic in tests, to see what state a panic leaves behind. The engine looks up
/// sessions and backends all the time, and any of these lookups can be made to panic. Not in
/// optimised builds.
pub mod fuse {
    use std::cell::Cell;

    thread_local! {
        static LEFT: Cell<u32> = const { Cell::new(0) };
    }

    /// Makes the `looks`-th lookup on this thread panic, without a message. 0 disables this.
    pub fn light(looks: u32) {
        LEFT.set(looks);
    }

    /// Disables the panic and returns how many lookups were left; 0 if it has happened or was not
    /// enabled.
    pub fn put_out() -> u32 {
        LEFT.replace(0)
    }

    #[cfg(debug_assertions)]
    pub(super) fn burn() {
        let left = LEFT.get();
        if left > 0 {
            LEFT.set(left - 1);
            if left == 1 {
                std::panic::resume_unwind(Box::new("the fuse"));
            }
        }
    }
}

/// A place in a table, and its value.
#[derive(Debug)]
pub struct Slot<T> {
    /// The generation of the entry here; zero if the place is free.
    generation: u32,
    /// The default value if the place is free. A lookup therefore only has to compare one number.
    value: T,
}

/// Ids with their values.
pub type Iter<'a, Of, T> = FilterMap<
    Enumerate<slice::Iter<'a, Slot<T>>>,
    fn((usize, &'a Slot<T>)) -> Option<(Id<Of>, &'a T)>,
>;

/// Like [`Iter`], with mutable values.
pub type IterMut<'a, Of, T> = FilterMap<
    Enumerate<slice::IterMut<'a, Slot<T>>>,
    fn((usize, &'a mut Slot<T>)) -> Option<(Id<Of>, &'a mut T)>,
>;

fn named<Of, T>((place, slot): (usize, &Slot<T>)) -> Option<(Id<Of>, &T)> {
    NonZeroU32::new(slot.generation).map(|generation| (Id::new(place, generation), &slot.value))
}

fn named_mut<Of, T>((place, slot): (usize, &mut Slot<T>)) -> Option<(Id<Of>, &mut T)> {
    NonZeroU32::new(slot.generation).map(|generation| (Id::new(place, generation), &mut slot.value))
}

/// Values indexed by the ids of an [`Arena`].
#[derive(Debug)]
pub struct Table<Of, T> {
    slots: Vec<Slot<T>>,
    of: PhantomData<Of>,
}

impl<Of, T> Default for Table<Of, T> {
    fn default() -> Self {
        Self { slots: Vec::new(), of: PhantomData }
    }
}

impl<Of: Copy, T: Default> Table<Of, T> {
    /// The value of this id, if it has one.
    #[inline(always)]
    #[must_use]
    pub fn get(&self, id: Id<Of>) -> Option<&T> {
        let slot = self.slots.get(id.place())?;
        if slot.generation == id.generation.get() { Some(&slot.value) } else { None }
    }

    /// Like [`Table::get`], mutable.
    #[inline(always)]
    #[must_use]
    pub fn get_mut(&mut self, id: Id<Of>) -> Option<&mut T> {
        let slot = self.slots.get_mut(id.place())?;
        if slot.generation == id.generation.get() { Some(&mut slot.value) } else { None }
    }

    /// Sets the value of an id. The value of an older id of the same place is dropped.
    pub fn insert(&mut self, id: Id<Of>, value: T) {
        while self.slots.len() <= id.place() {
            self.slots.push(Slot { generation: 0, value: T::default() });
        }
        self.slots[id.place()] = Slot { generation: id.generation.get(), value };
    }

    /// Removes and returns the value of an id.
    pub fn remove(&mut self, id: Id<Of>) -> Option<T> {
        let value = std::mem::take(self.get_mut(id)?);
        self.slots[id.place()].generation = 0;
        Some(value)
    }

    /// All ids that have a value, in the order of their places.
    pub fn iter(&self) -> Iter<'_, Of, T> {
        self.slots.iter().enumerate().filter_map(named as fn(_) -> _)
    }

    /// Like [`Table::iter`], with mutable values.
    pub fn iter_mut(&mut self) -> IterMut<'_, Of, T> {
        self.slots.iter_mut().enumerate().filter_map(named_mut as fn(_) -> _)
    }
}

/// A collection that gives each value an id.
#[derive(Debug)]
pub struct Arena<Of, T> {
    table: Table<Of, T>,
    /// Free places; the last one is used next.
    free: Vec<u32>,
    /// The generation given out last. It wraps around after 2^32 ids; no id is kept for that long.
    generation: u32,
}

impl<Of, T> Default for Arena<Of, T> {
    fn default() -> Self {
        Self { table: Table::default(), free: Vec::new(), generation: 0 }
    }
}

impl<Of: Copy, T: Default> Arena<Of, T> {
    /// Adds a value and returns its id.
    pub fn insert(&mut self, value: T) -> Id<Of> {
        self.generation = self.generation.wrapping_add(1).max(1);
        let generation = NonZeroU32::new(self.generation).unwrap_or(NonZeroU32::MIN);
        let place = self.free.pop().map_or(self.table.slots.len(), |place| place as usize);
        let id = Id::new(place, generation);
        self.table.insert(id, value);
        id
    }

    /// Removes and returns a value. Its id finds nothing from then on.
    pub fn remove(&mut self, id: Id<Of>) -> Option<T> {
        let value = self.table.remove(id)?;
        self.free.push(id.place);
        Some(value)
    }

    /// The value with this id, if it is still here.
    #[inline(always)]
    #[must_use]
    pub fn get(&self, id: Id<Of>) -> Option<&T> {
        #[cfg(debug_assertions)]
        fuse::burn();
        self.table.get(id)
    }

    /// Like [`Arena::get`], mutable.
    #[inline(always)]
    #[must_use]
    pub fn get_mut(&mut self, id: Id<Of>) -> Option<&mut T> {
        #[cfg(debug_assertions)]
        fuse::burn();
        self.table.get_mut(id)
    }

    /// Whether the value with this id is still here.
    #[inline]
    #[must_use]
    pub fn contains(&self, id: Id<Of>) -> bool {
        self.get(id).is_some()
    }

    /// All values with their ids, in the order of their places.
    pub fn iter(&self) -> Iter<'_, Of, T> {
        self.table.iter()
    }

    /// Like [`Arena::iter`], with mutable values.
    pub fn iter_mut(&mut self) -> IterMut<'_, Of, T> {
        self.table.iter_mut()
    }

    /// The number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.slots.len() - self.free.len()
    }

    /// Whether it has no values.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An empty arena that will not give out any id of this one again.
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self { generation: self.generation, ..Self::default() }
    }

    /// Releases the memory if the arena is empty. Old ids still find nothing afterwards.
    pub fn shrink_if_empty(&mut self) {
        if self.is_empty() {
            self.table = Table::default();
            self.free = Vec::new();
        }
    }
}

/// For ids that the caller knows to be valid in this turn. All other code uses [`Arena::get`].
impl<Of: Copy, T: Default> Index<Id<Of>> for Arena<Of, T> {
    type Output = T;

    #[inline(always)]
    #[track_caller]
    fn index(&self, id: Id<Of>) -> &T {
        match self.get(id) {
            Some(value) => value,
            None => gone(id.place, id.generation),
        }
    }
}

impl<Of: Copy, T: Default> IndexMut<Id<Of>> for Arena<Of, T> {
    #[inline(always)]
    #[track_caller]
    fn index_mut(&mut self, id: Id<Of>) -> &mut T {
        match self.get_mut(id) {
            Some(value) => value,
            None => gone(id.place, id.generation),
        }
    }
}

#[cold]
#[inline(never)]
#[track_caller]
fn gone(place: u32, generation: NonZeroU32) -> ! {
    panic!("{place}.{generation} is gone, but was taken to be there");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_id_finds_nothing_even_if_its_place_is_reused() {
        let mut arena = Arena::<OfSession, String>::default();
        let first = arena.insert("first".into());
        assert_eq!(arena.remove(first), Some("first".into()));
        let second = arena.insert("second".into());
        assert_eq!(second.place, first.place);
        assert_eq!(arena.get(first), None);
        assert_eq!(arena.remove(first), None);
        assert_eq!(arena[second], "second");
        assert_eq!(arena.len(), 1);
    }

    #[test]
    fn no_id_is_issued_twice_even_after_memory_was_released() {
        let mut arena = Arena::<OfBackend, u8>::default();
        let first = arena.insert(1);
        arena.shrink_if_empty();
        assert_eq!(arena.get(first), Some(&1));
        arena.remove(first);
        arena.shrink_if_empty();
        let second = arena.insert(2);
        assert_eq!((arena.get(first), arena.get(second)), (None, Some(&2)));
    }

    #[test]
    fn a_table_follows_the_ids_of_the_arena() {
        let (mut arena, mut table) = (Arena::<OfBackend, u8>::default(), Table::default());
        let ids = [arena.insert(1), arena.insert(2)];
        table.insert(ids[1], "b");
        assert_eq!((table.get(ids[0]), table.get(ids[1])), (None, Some(&"b")));
        arena.remove(ids[1]);
        let next = arena.insert(3);
        assert_eq!(table.get(next), None);
        assert_eq!(table.remove(next), None);
        table.insert(next, "c");
        assert_eq!(table.remove(ids[1]), None);
        assert_eq!(table.iter().collect::<Vec<_>>(), [(next, &"c")]);
    }

    #[test]
    fn an_id_converts_to_a_number_and_back_with_a_bit_to_spare() {
        let mut arena = Arena::<OfSession, u8>::default();
        for _ in 0..3 {
            let id = arena.insert(0);
            assert_eq!(id.to_bits() & SessionId::FREE_BIT, 0);
            assert_eq!(Id::from_bits(id.to_bits()), Some(id));
            assert_eq!(Id::from_bits(id.to_bits() | SessionId::FREE_BIT), Some(id));
        }
        assert_eq!(SessionId::from_bits(7), None);
    }
}
