//! Finds the end of a value without decoding it.
//!
//! The structure of a value is described by data: a list of [`Step`]s for each type
//! ([`super::kind`]).

use super::Damage;
use super::parts::SHORT;
use super::text;

/// One part of a value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// A number of variable length.
    Number,
    /// A string.
    Text,
    /// This many bytes.
    Bytes(u8),
    /// A score as text. The byte before it is its length, or represents a special value.
    Score,
    /// A number, and then the steps that many times.
    Each(&'static [Step]),
    /// A number, then `first` once, and then `each` that many times.
    EachBehind {
        /// The part between the number and the elements.
        first: &'static [Step],
        /// An element.
        each: &'static [Step],
    },
    /// A module's data: each part has the number of its type before it, and 0 marks the end.
    Module,
    /// An element of a sparse array: its index, type and value.
    Element,
}

const TEXT: &[Step] = &[Step::Text];

/// Steps in progress, and how many times they remain to be taken, including this time.
#[derive(Debug, Clone, Copy)]
struct Frame {
    steps: &'static [Step],
    at: usize,
    left: u64,
}

/// The progress of walking over a value.
#[derive(Debug, Clone, Default)]
pub(super) struct Walk {
    /// Its depth is limited by the nesting of a type's steps.
    frames: Vec<Frame>,
    /// The remaining bytes of a string to skip.
    skip: u64,
}

impl Walk {
    pub(super) fn begin(&mut self, steps: &'static [Step]) {
        self.frames.clear();
        self.skip = 0;
        self.enter(steps, 1);
    }

    fn enter(&mut self, steps: &'static [Step], times: u64) {
        if times > 0 {
            self.frames.push(Frame { steps, at: 0, left: times });
        }
    }

    /// Continues from `at`, and sets it to the end of the data that belongs to the value. Returns
    /// whether the value ends there. Bytes that were not consumed must be passed in again, with
    /// more data after them.
    pub(super) fn walk(&mut self, bytes: &[u8], at: &mut usize) -> Result<bool, Damage> {
        loop {
            if self.skip > 0 {
                let len = self.skip.min((bytes.len() - *at) as u64);
                *at += len as usize;
                self.skip -= len;
                if self.skip > 0 {
                    return Ok(false);
                }
            }
            let Some(frame) = self.frames.last_mut() else {
                return Ok(true);
            };
            if frame.at == frame.steps.len() {
                frame.at = 0;
                frame.left -= 1;
                if frame.left == 0 {
                    self.frames.pop();
                }
                continue;
            }
            let step = frame.steps[frame.at];
            frame.at += 1;
            match self.step(step, &bytes[*at..]) {
                Ok(len) => *at += len,
                Err(damage) => {
                    // The step is repeated when more data has arrived.
                    self.again();
                    return if damage == SHORT { Ok(false) } else { Err(damage) };
                }
            }
        }
    }

    /// Takes one step. Returns how many bytes it read. [`SHORT`] means that more data is needed,
    /// and that nothing has changed.
    #[inline]
    fn step(&mut self, step: Step, bytes: &[u8]) -> Result<usize, Damage> {
        match step {
            Step::Text => {
                let (header, len) = text::text_size(bytes)?;
                self.skip = len;
                Ok(header)
            }
            Step::Number => Ok(text::number(bytes)?.1),
            Step::Bytes(len) => {
                self.skip = u64::from(len);
                Ok(0)
            }
            Step::Score => {
                let len = *bytes.first().ok_or(SHORT)?;
                // Higher values represent "not a number" and the infinities.
                self.skip = if len < 253 { u64::from(len) } else { 0 };
                Ok(1)
            }
            Step::Each(steps) => {
                let (times, len) = text::number(bytes)?;
                self.enter(steps, times);
                Ok(len)
            }
            Step::EachBehind { first, each } => {
                let (times, len) = text::number(bytes)?;
                self.enter(each, times);
                self.enter(first, 1);
                Ok(len)
            }
            Step::Module => self.module(bytes),
            Step::Element => self.element(bytes),
        }
    }

    fn module(&mut self, bytes: &[u8]) -> Result<usize, Damage> {
        let (kind, mut len) = text::number(bytes)?;
        match kind {
            0 => return Ok(len),
            1 | 2 => len += text::number(&bytes[len..])?.1,
            3 => self.skip = 4,
            4 => self.skip = 8,
            5 => {
                self.again();
                self.enter(TEXT, 1);
                return Ok(len);
            }
            _ => return Err(Damage("a part of a module's value")),
        }
        self.again();
        Ok(len)
    }

    /// Makes the current step repeat.
    fn again(&mut self) {
        if let Some(frame) = self.frames.last_mut() {
            frame.at -= 1;
        }
    }

    fn element(&mut self, bytes: &[u8]) -> Result<usize, Damage> {
        let (_, index_len) = text::number(bytes)?;
        let (kind, kind_len) = text::number(&bytes[index_len..])?;
        match kind {
            0 | 3 => self.enter(TEXT, 1),
            1 | 2 => self.skip = 8,
            _ => return Err(Damage("an element of an array")),
        }
        Ok(index_len + kind_len)
    }
}
