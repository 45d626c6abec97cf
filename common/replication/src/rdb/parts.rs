//! Reads and writes the parts of a value that is in memory.

use super::Damage;
use super::text::{number, text, text_size};

/// The value ends before a part of it.
pub(crate) const SHORT: Damage = Damage("more of the value");

/// Reads a value part by part.
pub(crate) struct Parts<'a> {
    bytes: &'a [u8],
    /// How much has been read.
    pub(crate) at: usize,
}

impl<'a> Parts<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    pub(crate) fn number(&mut self) -> Result<u64, Damage> {
        let (number, len) = number(&self.bytes[self.at..])?;
        self.at += len;
        Ok(number)
    }

    pub(crate) fn text(&mut self) -> Result<Vec<u8>, Damage> {
        let mut into = Vec::new();
        self.text_into(&mut into)?;
        Ok(into)
    }

    /// Reads a string into `into`, which is cleared first.
    pub(crate) fn text_into(&mut self, into: &mut Vec<u8>) -> Result<(), Damage> {
        self.at += text(&self.bytes[self.at..], into)?;
        Ok(())
    }

    /// Reads `count` strings.
    pub(crate) fn texts(&mut self, count: u64) -> Result<Vec<Vec<u8>>, Damage> {
        (0..count).map(|_| self.text()).collect()
    }

    pub(crate) fn pass_text(&mut self) -> Result<(), Damage> {
        let (header, len) = text_size(&self.bytes[self.at..])?;
        self.take(len.saturating_add(header as u64)).map(drop)
    }

    pub(crate) fn take(&mut self, len: u64) -> Result<&'a [u8], Damage> {
        let bytes = usize::try_from(len).ok().and_then(|len| self.bytes[self.at..].get(..len));
        let bytes = bytes.ok_or(SHORT)?;
        self.at += bytes.len();
        Ok(bytes)
    }

    /// Reads a number of fixed size, such as a time or a score.
    pub(crate) fn word<const N: usize>(&mut self) -> Result<[u8; N], Damage> {
        self.take(N as u64)?.try_into().map_err(|_| SHORT)
    }
}

pub(crate) fn write_number(into: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => into.push(number as u8),
        0x40..0x4000 => into.extend_from_slice(&(number as u16 | 0x4000).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            into.push(0x80);
            into.extend_from_slice(&(number as u32).to_be_bytes());
        }
        _ => {
            into.push(0x81);
            into.extend_from_slice(&number.to_be_bytes());
        }
    }
}

pub(crate) fn write_text(into: &mut Vec<u8>, text: &[u8]) {
    write_number(into, text.len() as u64);
    into.extend_from_slice(text);
}
