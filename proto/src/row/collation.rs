//! How text compares.
//!
//! A collation gives each text a *sort key*: bytes that compare as the texts do, and are the same for texts that are equal. Keys,
//! entries of indexes and of unique indexes have sort keys in place of such texts (`crate::row::key`), which cannot be got back: rows have
//! the texts themselves.
//!
//! Sort keys are on disk, so they never change: the tables are those of Unicode 9.0.0, whatever Unicode becomes
//! (docs/internals/decisions/collation.md). `collation/weights.py` makes them, and tells how they are laid out.

mod levels;
mod padded;
mod prefix;
mod repertoire;

use std::{cmp::Ordering, str::Chars, sync::LazyLock};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::{
    prefix::bytes_prefix,
    repertoire::{LATIN1_HIGH, Repertoire},
};
use crate::format::ClusterVersion;

/// The last level of the Unicode Collation Algorithm that a comparison considers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Strength {
    /// Letters.
    Primary,
    /// Accents.
    Secondary,
    /// Case, width and other variants.
    Tertiary,
}

/// The rules by which text compares.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize, Encode, Decode,
)]
pub enum Collation {
    /// By code points. The sort key of a text is its UTF-8.
    #[default]
    #[n(0)]
    Binary,
    /// [`Collation::AiCi`] with Unicode's contractions, which MySQL does not apply. Columns that were created as
    /// `utf8mb4_0900_ai_ci` before cluster version 25 have it, and show that name.
    #[n(1)]
    ContractingAiCi,
    /// By each character's own weight, as MySQL's `utf8mb4_general_ci`: neither case nor accents count, nor spaces at the end;
    /// characters beyond the first 65,536 are all equal.
    #[n(2)]
    GeneralCi,
    /// By code points, as if the shorter text were padded with spaces: MySQL's `utf8mb4_bin`.
    #[n(3)]
    PaddedBinary,
    /// [`Collation::PaddedBinary`] for columns limited to the Basic Multilingual Plane: MySQL's `utf8mb3_bin`.
    #[n(4)]
    Mb3Binary,
    /// The weights of [`Collation::GeneralCi`], padded with spaces, for columns limited to the Basic Multilingual Plane:
    /// MySQL's `utf8mb3_general_ci`.
    #[n(5)]
    Mb3GeneralCi,
    /// By the primary weights of Unicode 4.0.0, padded with spaces; characters beyond the first 65,536 are all equal: MySQL's
    /// `utf8mb4_unicode_ci`.
    #[n(6)]
    UnicodeCi,
    /// By the primary weights of Unicode 5.2.0, padded with spaces: MySQL's `utf8mb4_unicode_520_ci`.
    #[n(7)]
    Unicode520Ci,
    /// [`Collation::UnicodeCi`] for columns limited to the Basic Multilingual Plane.
    #[n(8)]
    Mb3UnicodeCi,
    /// [`Collation::Unicode520Ci`] for columns limited to the Basic Multilingual Plane.
    #[n(9)]
    Mb3Unicode520Ci,
    /// MySQL's `latin1_swedish_ci`: case and most accents do not count.
    #[n(10)]
    Latin1SwedishCi,
    /// MySQL's `latin1_general_ci`: accents count, case does not.
    #[n(11)]
    Latin1GeneralCi,
    /// By the bytes of Windows-1252, padded with spaces: MySQL's `latin1_bin`.
    #[n(12)]
    Latin1Binary,
    /// [`Collation::Mb3GeneralCi`] for columns limited to ASCII: MySQL's `ascii_general_ci`.
    #[n(13)]
    AsciiGeneralCi,
    /// [`Collation::PaddedBinary`] for columns limited to ASCII: MySQL's `ascii_bin`.
    #[n(14)]
    AsciiBinary,
    /// MySQL's `latin1_general_cs`: accents and case count.
    #[n(15)]
    Latin1GeneralCs,
    /// MySQL's `utf8mb4_0900_as_ci`: like [`Collation::AiCi`], but accents count.
    #[n(16)]
    AsCi,
    /// MySQL's `utf8mb4_0900_as_cs`: like [`Collation::AiCi`], but accents and case count.
    #[n(17)]
    AsCs,
    /// By the primary weights of Unicode 9.0.0, as MySQL's `utf8mb4_0900_ai_ci`: trailing spaces count, but neither case nor accents.
    #[n(18)]
    AiCi,
}

impl Collation {
    /// All collations, in the order of their stored numbers.
    pub const ALL: [Collation; 19] = {
        use Collation::*;
        [
            Binary,
            ContractingAiCi,
            GeneralCi,
            PaddedBinary,
            Mb3Binary,
            Mb3GeneralCi,
            UnicodeCi,
            Unicode520Ci,
            Mb3UnicodeCi,
            Mb3Unicode520Ci,
            Latin1SwedishCi,
            Latin1GeneralCi,
            Latin1Binary,
            AsciiGeneralCi,
            AsciiBinary,
            Latin1GeneralCs,
            AsCi,
            AsCs,
            AiCi,
        ]
    };

    /// Its number in messages, which is its position in [`Collation::ALL`].
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The collation that MySQL's name for this one stands for.
    pub fn as_named(self) -> Collation {
        if self == Collation::ContractingAiCi { Collation::AiCi } else { self }
    }

    /// The collation of the same name that applies contractions, if there is one.
    pub fn contracting(self) -> Collation {
        if self == Collation::AiCi { Collation::ContractingAiCi } else { self }
    }

    /// Whether it has the weights of Unicode 9.0.0, at any strength.
    pub fn is_unicode_9(self) -> bool {
        matches!(self.method(), Method::Primary | Method::Contracting | Method::Levels)
    }

    /// The last level that it compares.
    #[inline]
    pub const fn strength(self) -> Strength {
        match self {
            Collation::AsCi => Strength::Secondary,
            Collation::AsCs => Strength::Tertiary,
            _ => Strength::Primary,
        }
    }

    /// The oldest running cluster version that has it.
    pub fn since(self) -> ClusterVersion {
        if self == Collation::AiCi { ClusterVersion::V25 } else { ClusterVersion::OLDEST }
    }

    /// The characters that its columns can hold.
    #[inline]
    pub const fn repertoire(self) -> Repertoire {
        use Collation::*;
        match self {
            Binary | AiCi | ContractingAiCi | AsCi | AsCs | GeneralCi | PaddedBinary | UnicodeCi
            | Unicode520Ci => Repertoire::Unicode,
            Mb3Binary | Mb3GeneralCi | Mb3UnicodeCi | Mb3Unicode520Ci => Repertoire::Mb3,
            Latin1SwedishCi | Latin1GeneralCi | Latin1GeneralCs | Latin1Binary => Repertoire::Latin1,
            AsciiGeneralCi | AsciiBinary => Repertoire::Ascii,
        }
    }

    /// How it makes sort keys.
    #[inline]
    fn method(self) -> Method {
        use Collation::*;
        match self {
            Binary => Method::Bytes,
            AiCi => Method::Primary,
            ContractingAiCi => Method::Contracting,
            AsCi | AsCs => Method::Levels,
            GeneralCi => Method::General,
            PaddedBinary | Mb3Binary | AsciiBinary => Method::PaddedBytes,
            Mb3GeneralCi | AsciiGeneralCi => Method::PaddedGeneral,
            UnicodeCi | Mb3UnicodeCi => Method::Table(&padded::UNICODE),
            Unicode520Ci | Mb3Unicode520Ci => Method::Table(&padded::UNICODE_520),
            Latin1SwedishCi => Method::Table(&padded::LATIN1_SWEDISH),
            Latin1GeneralCi => Method::Table(&padded::LATIN1_GENERAL),
            Latin1GeneralCs => Method::Table(&padded::LATIN1_GENERAL_CS),
            Latin1Binary => Method::Table(&padded::LATIN1_BINARY),
        }
    }

    /// Whether a text is its own sort key.
    #[inline]
    pub fn is_binary(self) -> bool {
        self == Collation::Binary
    }

    /// Whether characters compare by their codes, so that no two are equal.
    pub fn is_by_code_point(self) -> bool {
        use Collation::*;
        matches!(self, Binary | PaddedBinary | Mb3Binary | Latin1Binary | AsciiBinary)
    }

    /// Whether no two characters are equal, whatever their order.
    pub fn is_exact(self) -> bool {
        self.is_by_code_point() || self == Collation::Latin1GeneralCs
    }

    /// Whether no two printable ASCII characters are equal.
    pub fn is_case_sensitive(self) -> bool {
        self.is_exact() || self == Collation::AsCs
    }

    /// The byte offset of the first character of a UTF-8 text that columns of this collation cannot hold.
    #[inline]
    pub fn first_unsupported(self, text: &[u8]) -> Option<usize> {
        self.repertoire().first_missing(text)
    }

    /// Appends the sort key of a text. Keys of `AiCi` contain no zero bytes. At the primary strength, the key of an ASCII text is
    /// at most one byte longer than the text.
    pub fn put_sort_key(self, text: &str, out: &mut Vec<u8>) {
        match self.method() {
            Method::Bytes => out.extend_from_slice(text.as_bytes()),
            Method::Primary => levels::put_primary_codes(text, out),
            Method::Contracting => put_weights(text, out),
            Method::Levels => levels::put_sort_key(text, self.strength(), out),
            Method::Table(weights) => weights.put_sort_key(text, out),
            Method::General if text.is_ascii() => {
                out.extend(text.trim_end_matches(' ').bytes().map(|byte| byte.to_ascii_uppercase()))
            }
            Method::General => {
                for char in text.trim_end_matches(' ').chars() {
                    out.extend_from_slice(general_weight(char).encode_utf8(&mut [0; 4]).as_bytes());
                }
            }
            Method::PaddedBytes => {
                let start = out.len();
                out.extend_from_slice(text.trim_end_matches(' ').as_bytes());
                pad(out, start);
            }
            Method::PaddedGeneral => {
                let start = out.len();
                Collation::GeneralCi.put_sort_key(text, out);
                pad(out, start);
            }
        }
    }

    /// The sort key of a text.
    pub fn sort_key(self, text: &str) -> Vec<u8> {
        let mut key = Vec::with_capacity(text.len() + 1 + 4 * self.strength() as usize);
        self.put_sort_key(text, &mut key);
        key
    }

    /// The part of a sort key that holds the primary weights.
    pub(crate) fn primary_part(self, key: &[u8]) -> &[u8] {
        match self.method() {
            Method::Levels => key.split(|byte| *byte == levels::SEPARATOR).next().unwrap_or(key),
            _ => key,
        }
    }

    /// Appends bytes that equal words share, and that begin with those of any prefix of the word. They have no useful order.
    #[inline]
    pub(crate) fn put_term(self, word: &str, out: &mut Vec<u8>) {
        match self.method() {
            Method::Levels => levels::put_term(word, self.strength(), out),
            Method::PaddedBytes | Method::PaddedGeneral | Method::Table(_) => {
                self.put_sort_key(word, out);
                out.pop();
            }
            _ => self.put_sort_key(word, out),
        }
    }

    /// A text that has this sort key, for people; where there is none, one that is like it. Of a long one the beginning.
    /// For collations by code point it is the whole text, without padding.
    pub fn text_of_key(self, key: &[u8]) -> String {
        const CHARS_MAX: usize = 64;
        match self.method() {
            Method::Primary | Method::Contracting => {}
            Method::Levels => {
                let primary = self.primary_part(key);
                let letters = Collation::AiCi.text_of_key(primary);
                return match key.get(primary.len() + 1..) {
                    Some(further) => levels::respell(&letters, further),
                    None => letters,
                };
            }
            Method::Bytes | Method::General => return String::from_utf8_lossy(key).into_owned(),
            Method::PaddedBytes | Method::PaddedGeneral => {
                return String::from_utf8_lossy(&unpad(key)).into_owned();
            }
            Method::Table(weights) => return weights.chars_of_key(key).collect(),
        }
        let mut rest = key.iter().copied();
        let mut text = String::new();
        for _ in 0..CHARS_MAX {
            let Some(code) = rest.next() else { break };
            let mut digits = |count: usize| {
                let digit = |number: u32, digit: u8| number * 255 + u32::from(digit.saturating_sub(1));
                rest.by_ref().take(count).fold(0, digit)
            };
            let point = match code {
                0xdb | 0xdd | 0xde => char::from_u32(digits(3)),
                0xdc => char::from_u32(digits(2)),
                0xdf => None,
                _ => match ASCII.iter().rposition(|&known| known == code) {
                    Some(ascii) => Some(char::from(ascii as u8)),
                    None => {
                        let codes = [code, rest.next().unwrap_or(0)];
                        let place = BY_CODE.binary_search_by_key(&codes, |(codes, _)| *codes);
                        place.ok().map(|place| BY_CODE[place].1)
                    }
                },
            };
            text.push(point.unwrap_or(char::REPLACEMENT_CHARACTER));
        }
        text
    }

    /// How two texts compare: as their sort keys do.
    pub fn compare(self, a: &str, b: &str) -> Ordering {
        match self {
            Collation::Binary => a.cmp(b),
            Collation::AiCi | Collation::ContractingAiCi
                if let Some(order) = first_difference(a.as_bytes(), b.as_bytes()) =>
            {
                order
            }
            Collation::AiCi | Collation::ContractingAiCi if a.is_ascii() && b.is_ascii() => {
                ascii_codes(a).cmp(ascii_codes(b))
            }
            Collation::AsCi | Collation::AsCs
                if let Some(order) = first_difference(a.as_bytes(), b.as_bytes())
                    && order.is_ne() =>
            {
                order
            }
            _ if a == b => Ordering::Equal,
            Collation::GeneralCi if a.is_ascii() && b.is_ascii() => ascii_weights(a).cmp(ascii_weights(b)),
            _ => self.sort_key(a).cmp(&self.sort_key(b)),
        }
    }
}

/// A way to make sort keys, which collations of several character sets can share.
enum Method {
    Bytes,
    PaddedBytes,
    General,
    PaddedGeneral,
    Primary,
    Contracting,
    Levels,
    Table(&'static padded::Weights),
}

/// Ends a padded sort key, and stands for an endless run of spaces.
const PADDING: u8 = b' ' + 1;
/// Added to the bytes of a padded sort key that sort after [`PADDING`]. UTF-8 has no byte above 0xF4.
const PADDING_SHIFT: u8 = 2;

/// Turns `key[start..]`, UTF-8 without trailing spaces, into bytes that compare as the text padded with spaces does.
///
/// Trimming alone would not do, because `"a\t"` and `"a \t"` sort before `"a"`. So a space sorts before the padding if its
/// run of spaces ends in a control character, and after the padding otherwise.
fn pad(key: &mut Vec<u8>, start: usize) {
    let mut shift = 0;
    for byte in key[start..].iter_mut().rev() {
        match (*byte).cmp(&b' ') {
            Ordering::Less => shift = 0,
            Ordering::Greater => shift = PADDING_SHIFT,
            Ordering::Equal => {}
        }
        *byte += shift;
    }
    key.push(PADDING);
}

/// Reverses [`pad`].
fn unpad(key: &[u8]) -> Vec<u8> {
    let text = key.iter().take_while(|&&byte| byte != PADDING);
    text.map(|&byte| if byte > PADDING { byte - PADDING_SHIFT } else { byte }).collect()
}

const PAGES: &[u8] = section(0);
const VALUES: &[u8] = section(1);
const STRINGS: &[u8] = section(2);
const CODES: &[u8] = section(3);
const CONTRACTIONS: &[u8] = section(4);
const GENERAL: &[u8] = section(5);

/// Code points of a page.
const PAGE: usize = 128;
/// Values from here on are strings.
const STRING: u16 = 0xe000;
/// Values from here on are marks without a weight.
const MARK: u16 = 0xfe00;
/// The value of a character whose code follows from its code point.
const IMPLICIT: u16 = 0xffff;

/// The codes of ASCII; 0: does not count.
const ASCII: [u8; PAGE] = {
    let mut codes = [0; PAGE];
    let mut index = 0;
    while index < PAGE {
        let value = u16_at(VALUES, index);
        codes[index] = match value {
            ..STRING => value as u8,
            _ => CODES[u32_at(STRINGS, (value - STRING) as usize) as usize >> 8],
        };
        index += 1;
    }
    codes
};

/// Codes of two bytes, and the first character that has each alone.
static BY_CODE: LazyLock<Vec<([u8; 2], char)>> = LazyLock::new(|| {
    let of_char = |char: char| {
        let codes = match value_of(char) {
            value @ STRING..MARK => string(value).0.try_into().ok()?,
            value => value.to_be_bytes(),
        };
        Some((codes, char))
    };
    let mut by_code: Vec<_> = ('\u{80}'..'\u{20000}').filter_map(of_char).collect();
    by_code.sort_unstable();
    by_code.dedup_by_key(|(codes, _)| *codes);
    by_code
});

const fn section(place: usize) -> &'static [u8] {
    section_of(include_bytes!("collation/weights.bin"), place)
}

const fn section_of(mut rest: &[u8], place: usize) -> &[u8] {
    let mut index = 0;
    loop {
        let (section, behind) = rest.split_at(4).1.split_at(u32_at(rest, 0) as usize);
        if index == place {
            return section;
        }
        rest = behind;
        index += 1;
    }
}

const fn u16_at(table: &[u8], index: usize) -> u16 {
    u16::from_le_bytes([table[2 * index], table[2 * index + 1]])
}

const fn u32_at(table: &[u8], index: usize) -> u32 {
    u16_at(table, 2 * index) as u32 | (u16_at(table, 2 * index + 1) as u32) << 16
}

fn value_of(char: char) -> u16 {
    let point = char as usize;
    let page = usize::from(u16_at(PAGES, point / PAGE));
    u16_at(VALUES, page * PAGE + point % PAGE)
}

fn ascii_codes(text: &str) -> impl Iterator<Item = u8> + '_ {
    text.bytes().map(|byte| ASCII[usize::from(byte)]).filter(|&code| code != 0)
}

/// The order of two texts under [`Collation::AiCi`], if ASCII characters at the same position decide it.
fn first_difference(a: &[u8], b: &[u8]) -> Option<Ordering> {
    for (index, (x, y)) in a.iter().zip(b).enumerate() {
        let (x, y) = (ASCII.get(usize::from(*x))?, ASCII.get(usize::from(*y))?);
        if x != y {
            // A character that is followed by one outside ASCII may begin a contraction.
            let is_alone = |text: &[u8]| text.get(index + 1).is_none_or(u8::is_ascii);
            return (*x != 0 && *y != 0 && is_alone(a) && is_alone(b)).then(|| x.cmp(y));
        }
    }
    (a.len() == b.len()).then_some(Ordering::Equal)
}

/// The sort key of an ASCII text under [`Collation::GeneralCi`].
fn ascii_weights(text: &str) -> impl Iterator<Item = u8> + '_ {
    text.trim_end_matches(' ').bytes().map(|byte| byte.to_ascii_uppercase())
}

/// Appends the codes of ASCII text. Only control characters have none.
fn put_ascii(text: &str, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend(text.bytes().map(|byte| ASCII[usize::from(byte & 0x7f)]));
    if out[start..].contains(&0) {
        let codes = out.split_off(start);
        out.extend(codes.into_iter().filter(|code| *code != 0));
    }
}

fn put_weights(text: &str, out: &mut Vec<u8>) {
    if text.is_ascii() {
        return put_ascii(text, out);
    }
    let mut rest = text;
    loop {
        let ascii = rest.bytes().position(|byte| !byte.is_ascii());
        // The last one before another character may begin a contraction.
        let plain = ascii.map_or(rest.len(), |ascii| ascii.saturating_sub(1));
        put_ascii(&rest[..plain], out);
        let mut chars = rest[plain..].chars();
        let Some(char) = chars.next() else { return };
        put_char(char, &mut chars, out);
        rest = chars.as_str();
    }
}

/// Appends the codes of a character, and of those behind it with which it is a contraction.
fn put_char(char: char, behind: &mut Chars<'_>, out: &mut Vec<u8>) {
    let value = value_of(char);
    if value == IMPLICIT {
        put_implicit(char, out);
    } else if (STRING..MARK).contains(&value) && string(value).1 {
        put_value(contraction(char, value, behind), out);
    } else {
        put_value(value, out);
    }
}

/// The codes of a string, and whether a contraction may begin with it.
fn string(value: u16) -> (&'static [u8], bool) {
    let string = u32_at(STRINGS, usize::from(value - STRING));
    let (start, length) = (string as usize >> 8, (string as usize & 0xff) / 2);
    (&CODES[start..start + length], string % 2 == 1)
}

fn put_value(value: u16, out: &mut Vec<u8>) {
    match value {
        0 | MARK.. => {}
        1..0x100 => out.push(value as u8),
        0x100..STRING => out.extend_from_slice(&value.to_be_bytes()),
        STRING..MARK => out.extend_from_slice(string(value).0),
    }
}

/// The value of the longest contraction that begins with this character. Of what is behind it takes what belongs to it: marks between
/// them, over which it reaches unless they are of the same combining class, have no weight.
fn contraction(first: char, own: u16, behind: &mut Chars<'_>) -> u16 {
    let (mut points, mut length, mut value) = ([first as u32, 0, 0], 1, own);
    let (mut ahead, mut skipped, mut skips) = (behind.clone(), [false; 256], false);
    while length < points.len()
        && let Some(char) = ahead.next()
    {
        let next = value_of(char);
        let is_mark = (MARK..IMPLICIT).contains(&next);
        let class = usize::from(next % 0x100);
        let reached = if is_mark { !skipped[class] } else { !skips };
        points[length] = char as u32;
        if reached && let Some(found) = find_contraction(&points) {
            (value, length, *behind) = (found, length + 1, ahead.clone());
            continue;
        }
        points[length] = 0;
        if !is_mark {
            break;
        }
        (skipped[class], skips) = (true, true);
    }
    value
}

fn find_contraction(points: &[u32; 3]) -> Option<u16> {
    let (mut from, mut to) = (0, CONTRACTIONS.len() / 16);
    while from < to {
        let middle = (from + to) / 2;
        let at = |place: usize| u32_at(CONTRACTIONS, 4 * middle + place);
        match [at(0), at(1), at(2)].cmp(points) {
            Ordering::Less => from = middle + 1,
            Ordering::Greater => to = middle,
            Ordering::Equal => return Some(at(3) as u16),
        }
    }
    None
}

/// Appends the code of a character that is in no table: of the syllables of Hangul those of their letters, else one that has the code
/// point in it: Tangut comes first, then ideographs, then what Unicode 9.0.0 does not have.
fn put_implicit(char: char, out: &mut Vec<u8>) {
    let point = char as u32;
    if let 0xac00..=0xd7a3 = point {
        return put_syllable(point, out);
    }
    let (lead, digits) = match point {
        0x17000..=0x18aff => (0xdb, 3),
        0x4e00..=0x9fd5
        | 0xfa0e..=0xfa0f
        | 0xfa11
        | 0xfa13..=0xfa14
        | 0xfa1f
        | 0xfa21
        | 0xfa23..=0xfa24
        | 0xfa27..=0xfa29 => (0xdc, 2),
        0x3400..=0x4db5 | 0x20000..=0x2a6d6 | 0x2a700..=0x2b734 | 0x2b740..=0x2b81d | 0x2b820..=0x2cea1 => {
            (0xdd, 3)
        }
        _ => (0xde, 3),
    };
    out.push(lead);
    // Digits to the base 255, so that none is zero.
    let digits = [point / 65_025, point / 255 % 255, point % 255].into_iter().skip(3 - digits);
    out.extend(digits.map(|digit| digit as u8 + 1));
}

/// Appends the codes of the letters of a Hangul syllable.
fn put_syllable(point: u32, out: &mut Vec<u8>) {
    let syllable = point - 0xac00;
    let letters = [0x1100 + syllable / 588, 0x1161 + syllable % 588 / 28, 0x11a7 + syllable % 28];
    let is_letter = |letter: &u32| *letter != 0x11a7;
    for letter in letters.into_iter().filter(is_letter).filter_map(char::from_u32) {
        put_value(value_of(letter), out);
    }
}

fn general_weight(char: char) -> char {
    let Ok(point) = u16::try_from(char as u32) else { return char::REPLACEMENT_CHARACTER };
    if char.is_ascii() {
        return char.to_ascii_uppercase();
    }
    let (mut from, mut to) = (0, GENERAL.len() / 4);
    while from < to {
        let middle = (from + to) / 2;
        match u16_at(GENERAL, 2 * middle).cmp(&point) {
            Ordering::Less => from = middle + 1,
            Ordering::Greater => to = middle,
            Ordering::Equal => return char::from_u32(u16_at(GENERAL, 2 * middle + 1).into()).unwrap_or(char),
        }
    }
    char
}

#[cfg(test)]
#[path = "collation_tests.rs"]
mod tests;
