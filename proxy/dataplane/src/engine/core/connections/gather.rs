//! Scatter and gather: a request waits for the replies of several servers.

/// Combines replies of type `R` as they arrive.
pub(crate) trait Collect<R> {
    /// Takes the reply to the part with this index.
    fn add(&mut self, part: u16, reply: R);
}

/// Counts the replies to the parts of a request, and collects them in `C`.
#[derive(Debug, Default)]
pub(crate) struct Gather<C> {
    missing: u16,
    pub(crate) collected: C,
}

impl<C> Gather<C> {
    /// Waits for this many replies.
    pub(crate) fn new(count: usize, collected: C) -> Self {
        Self { missing: count as u16, collected }
    }

    /// Waits for one more reply.
    pub(crate) fn expect_one(&mut self) {
        self.missing += 1;
    }

    /// Takes a reply, or the error in its place. Returns whether it was the last one.
    #[inline]
    pub(crate) fn add<R>(&mut self, part: u16, reply: R) -> bool
    where
        C: Collect<R>,
    {
        self.collected.add(part, reply);
        self.missing -= 1;
        self.missing == 0
    }

    pub(crate) fn missing(&self) -> u16 {
        self.missing
    }

    /// Whether any reply is missing.
    pub(crate) fn is_awaited(&self) -> bool {
        self.missing > 0
    }
}

/// Whole replies, by part.
pub(crate) type Replies<R = Vec<u8>> = Gather<Vec<Option<R>>>;

impl<R> Collect<R> for Vec<Option<R>> {
    fn add(&mut self, part: u16, reply: R) {
        let part = usize::from(part);
        if self.len() <= part {
            self.resize_with(part + 1, || None);
        }
        self[part] = Some(reply);
    }
}

impl<R> Replies<R> {
    /// Waits for this many replies.
    pub(crate) fn of(count: usize) -> Self {
        Self::new(count, Vec::new())
    }

    /// The replies that have arrived, in the order of their parts.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &R> {
        self.collected.iter().flatten()
    }

    /// Removes the replies that have arrived.
    pub(crate) fn take(&mut self) -> Vec<R> {
        self.collected.drain(..).flatten().collect()
    }
}
