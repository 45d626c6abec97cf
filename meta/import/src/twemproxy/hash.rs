//! The hashes of twemproxy. Several differ from the published ones of the same name.

use crc_fast::{CrcAlgorithm, checksum};
use md5::{Digest as _, Md5};
use serde::Deserialize;

/// The value of `hash`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Hash {
    OneAtATime,
    Md5,
    Crc16,
    Crc32,
    Crc32a,
    #[serde(rename = "fnv1_64")]
    Fnv1Of64,
    #[default]
    #[serde(rename = "fnv1a_64")]
    Fnv1aOf64,
    #[serde(rename = "fnv1_32")]
    Fnv1Of32,
    #[serde(rename = "fnv1a_32")]
    Fnv1aOf32,
    Hsieh,
    Murmur,
    Jenkins,
}

/// What C makes of a `char` on the machine of twemproxy. It matters for bytes above 127.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Char {
    /// As on x86.
    #[default]
    Signed,
    /// As on Linux for ARM.
    Unsigned,
}

impl Char {
    fn widened(self, byte: u8) -> u32 {
        match self {
            Self::Signed => i32::from(byte.cast_signed()).cast_unsigned(),
            Self::Unsigned => byte.into(),
        }
    }
}

/// The start and the prime of FNV. Only the lower half of the 64-bit one is used.
const FNV_32: (u32, u32) = (0x811c_9dc5, 0x0100_0193);
const FNV_64: (u32, u32) = (0x8422_2325, 0x01b3);

/// The MD5 of some bytes, as four numbers.
pub(super) fn md5(bytes: &[u8]) -> [u32; 4] {
    let digest = Md5::digest(bytes);
    std::array::from_fn(|at| word(&digest, 4 * at, 4))
}

/// A number of `width` bytes, the lowest first. Those past the end count as zeros.
fn word(bytes: &[u8], at: usize, width: usize) -> u32 {
    bytes.iter().skip(at).take(width).rev().fold(0, |word, byte| word << 8 | u32::from(*byte))
}

impl Hash {
    pub(super) fn of(self, key: &[u8], char: Char) -> u32 {
        let chars = key.iter().map(|byte| char.widened(*byte));
        let fnv1 = |(start, prime): (u32, u32)| {
            chars.clone().fold(start, |hash, next| hash.wrapping_mul(prime) ^ next)
        };
        let fnv1a = |(start, prime): (u32, u32)| {
            chars.clone().fold(start, |hash, next| (hash ^ next).wrapping_mul(prime))
        };
        let crc32 = || checksum(CrcAlgorithm::Crc32IsoHdlc, key) as u32;
        match self {
            _ if key.is_empty() => 0,
            Self::OneAtATime => one_at_a_time(chars),
            Self::Md5 => md5(key)[0],
            Self::Crc16 => crc16(key),
            Self::Crc32 => crc32() >> 16 & 0x7fff,
            Self::Crc32a => crc32(),
            Self::Fnv1Of64 => fnv1(FNV_64),
            Self::Fnv1aOf64 => fnv1a(FNV_64),
            Self::Fnv1Of32 => fnv1(FNV_32),
            Self::Fnv1aOf32 => fnv1a(FNV_32),
            Self::Hsieh => hsieh(key, char),
            Self::Murmur => murmur2::murmur2(key, 0xdead_beef_u32.wrapping_mul(key.len() as u32)),
            Self::Jenkins => lookup3(key, 13),
        }
    }
}

/// twemproxy keeps the bytes that leave the register of the CRC.
fn crc16(key: &[u8]) -> u32 {
    let without = |last: usize| {
        checksum(CrcAlgorithm::Crc16Xmodem, &key[..key.len().saturating_sub(last)]) as u32
    };
    without(2) >> 8 << 24 | without(1) >> 8 << 16 | without(0)
}

fn one_at_a_time(chars: impl Iterator<Item = u32>) -> u32 {
    let mix = |hash: u32, (left, right): (u32, u32)| {
        let hash = hash.wrapping_add(hash << left);
        hash ^ hash >> right
    };
    let hash = mix(chars.fold(0, |hash: u32, next| mix(hash.wrapping_add(next), (10, 6))), (3, 11));
    hash.wrapping_add(hash << 15)
}

/// Paul Hsieh's SuperFastHash, which begins with 0 here.
fn hsieh(key: &[u8], char: Char) -> u32 {
    let mix = |hash: u32, (left, more, right): (u32, u32, u32)| {
        let hash = hash ^ hash << left ^ more;
        hash.wrapping_add(hash >> right)
    };
    let hash = key.chunks(4).fold(0, |hash: u32, block| {
        let step = match block {
            [_] => (10, 0, 1),
            [_, _] => (11, 0, 17),
            [_, _, last] => (16, char.widened(*last) << 18, 11),
            _ => (16, word(block, 2, 2) << 11, 11),
        };
        mix(hash.wrapping_add(word(block, 0, 2)), step)
    });
    [(3, 0, 5), (4, 0, 17), (25, 0, 6)].into_iter().fold(hash, mix)
}

/// Bob Jenkins's lookup3, of a key that is not empty.
fn lookup3(key: &[u8], seed: u32) -> u32 {
    let mut state = [0xdead_beef_u32.wrapping_add(key.len() as u32).wrapping_add(seed); 3];
    for (number, block) in key.chunks(12).enumerate() {
        for (at, turn) in [4, 6, 8, 16, 19, 4].into_iter().enumerate().filter(|_| number > 0) {
            let [own, next, last] = [at, at + 1, at + 2].map(|at| at % 3);
            state[own] = state[own].wrapping_sub(state[last]) ^ state[last].rotate_left(turn);
            state[last] = state[last].wrapping_add(state[next]);
        }
        state = std::array::from_fn(|at| state[at].wrapping_add(word(block, 4 * at, 4)));
    }
    for (at, turn) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let (own, last) = ((at + 2) % 3, state[(at + 1) % 3]);
        state[own] = (state[own] ^ last).wrapping_sub(last.rotate_left(turn));
    }
    state[2]
}
