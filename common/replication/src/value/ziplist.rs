//! The compact encodings before Redis 7.0: ziplists, zipmaps and sets of integers.

use crate::rdb::Damage;
use crate::rdb::parts::Parts;

const DAMAGE: Damage = Damage("a ziplist");

/// The elements of a ziplist, with numbers as text.
pub(super) fn elements(ziplist: &[u8]) -> Result<Vec<Vec<u8>>, Damage> {
    // The header has the length in bytes, the position of the last entry and the number of entries.
    let mut rest = ziplist.get(10..).ok_or(DAMAGE)?;
    let mut take = |len: usize| rest.split_off(..len).ok_or(DAMAGE);
    let big_endian = |high: u8, low: &[u8]| {
        low.iter().fold(usize::from(high), |length, byte| length << 8 | usize::from(*byte))
    };
    let mut elements = Vec::new();
    loop {
        // The length of the previous entry.
        match take(1)?[0] {
            0xff => return Ok(elements),
            0xfe => _ = take(4)?,
            _ => {}
        }
        let first = take(1)?[0];
        elements.push(match first {
            0x00..=0x80 => {
                let length = big_endian(first & 0x3f, take([0, 1, 4][usize::from(first >> 6)])?);
                take(length)?.to_vec()
            }
            0xc0 => number(take(2)?),
            0xd0 => number(take(4)?),
            0xe0 => number(take(8)?),
            0xf0 => number(take(3)?),
            0xfe => number(take(1)?),
            0xf1..=0xfd => number(&[first - 0xf1]),
            _ => return Err(DAMAGE),
        });
    }
}

/// The members of a set of integers, as text.
pub(super) fn integers(set: &[u8]) -> Result<Vec<Vec<u8>>, Damage> {
    match set {
        [size @ (2 | 4 | 8), 0, 0, 0, _, _, _, _, members @ ..] => {
            Ok(members.chunks(usize::from(*size)).map(number).collect())
        }
        _ => Err(Damage("a set of integers")),
    }
}

fn number(bytes: &[u8]) -> Vec<u8> {
    super::signed(bytes).to_string().into_bytes()
}

/// The fields and values of a zipmap, in which Redis before 2.6 kept small hashes.
pub(super) fn zipmap(zipmap: &[u8]) -> Result<Vec<Vec<u8>>, Damage> {
    // The first byte is the number of fields.
    let mut parts = Parts::new(zipmap.get(1..).unwrap_or_default());
    let mut texts = Vec::new();
    let mut read = || -> Result<(), Damage> {
        loop {
            let length = match parts.word()? {
                [0xff] => return Ok(()),
                [0xfe] => u32::from_le_bytes(parts.word()?),
                [length] => length.into(),
            };
            let [unused] = if texts.len() % 2 == 1 { parts.word()? } else { [0] };
            texts.push(parts.take(length.into())?.to_vec());
            parts.take(unused.into())?;
        }
    };
    read().map_err(|_| Damage("a zipmap")).map(|()| texts)
}
