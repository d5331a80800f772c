//! Collations that look up each character in a table of weights, and compare as if the shorter text were padded with spaces.
//!
//! `padded.py` generates the tables and describes their layout.

use std::sync::OnceLock;

use super::{PAGE, STRING, section_of, u16_at, u32_at};

/// Values from here on select a code that follows from the code point.
const IMPLICIT: u16 = 0xfff0;
/// The first bytes of such codes: for common ideographs, for other ideographs, and for all remaining characters.
const IDEOGRAPH_LEAD: u8 = 0xdc;
const LAST_IMPLICIT_LEAD: u8 = 0xde;
const FIRST_IDEOGRAPH: u32 = 0x4e00;
/// The number of bytes that can follow the first byte of a code: all but zero and the space.
const BASE: u32 = 254;

pub(super) static UNICODE: Weights = Weights::new(include_bytes!("unicode_ci.bin"));
pub(super) static UNICODE_520: Weights = Weights::new(include_bytes!("unicode_520_ci.bin"));
pub(super) static LATIN1_SWEDISH: Weights = Weights::new(include_bytes!("latin1_swedish_ci.bin"));
pub(super) static LATIN1_GENERAL: Weights = Weights::new(include_bytes!("latin1_general_ci.bin"));
pub(super) static LATIN1_GENERAL_CS: Weights = Weights::new(include_bytes!("latin1_general_cs.bin"));
pub(super) static LATIN1_BINARY: Weights = Weights::new(include_bytes!("latin1_bin.bin"));

/// The table of one collation.
pub(super) struct Weights {
    pages: &'static [u8],
    values: &'static [u8],
    strings: &'static [u8],
    codes: &'static [u8],
    /// The code of a space. In a sort key it is the last byte, and stands for an endless run of spaces.
    space: u8,
    /// Each code of one or two bytes, with a character that has it; ascending.
    by_code: OnceLock<Vec<(u16, char)>>,
}

impl Weights {
    const fn new(file: &'static [u8]) -> Weights {
        let values = section_of(file, 1);
        Weights {
            pages: section_of(file, 0),
            values,
            strings: section_of(file, 2),
            codes: section_of(file, 3),
            space: u16_at(values, b' ' as usize) as u8,
            by_code: OnceLock::new(),
        }
    }

    fn value(&self, char: char) -> u16 {
        let point = char as usize;
        let page = u16_at(self.pages, (point / PAGE).min(self.pages.len() / 2 - 1));
        u16_at(self.values, usize::from(page) * PAGE + point % PAGE)
    }

    /// Appends the sort key of a text.
    pub fn put_sort_key(&self, text: &str, out: &mut Vec<u8>) {
        let start = out.len();
        for char in text.chars() {
            self.put_codes(char, out);
        }
        let last = out[start..].iter().rposition(|&byte| byte != self.space);
        out.truncate(last.map_or(start, |last| start + last + 1));
        // A space sorts before the padding if its run of spaces is followed by a lower weight, and otherwise after it.
        let mut replacement = self.space;
        for byte in out[start..].iter_mut().rev() {
            match *byte == self.space {
                true => *byte = replacement,
                false => replacement = if *byte < self.space { self.space - 1 } else { self.space + 1 },
            }
        }
        out.push(self.space);
    }

    fn put_codes(&self, char: char, out: &mut Vec<u8>) {
        match self.value(char) {
            0 => {}
            value @ 1..0x100 => out.push(value as u8),
            value @ 0x100..STRING => out.extend_from_slice(&value.to_be_bytes()),
            value @ STRING..IMPLICIT => {
                let string = u32_at(self.strings, usize::from(value - STRING)) as usize;
                out.extend_from_slice(&self.codes[string >> 8..][..(string & 0xff) / 2]);
            }
            value @ IMPLICIT.. => {
                let lead = IDEOGRAPH_LEAD + (value - IMPLICIT) as u8;
                let (first, digits) = implicit_form(lead);
                out.push(lead);
                for place in (0..digits).rev() {
                    let digit = ((char as u32 - first) / BASE.pow(place) % BASE) as u8 + 1;
                    out.push(digit + u8::from(digit >= self.space));
                }
            }
        }
    }

    /// The characters of a text that has this sort key.
    pub fn chars_of_key<'k>(&'k self, key: &'k [u8]) -> impl Iterator<Item = char> + 'k {
        let mut rest = key.iter().copied().take_while(|&byte| byte != self.space);
        std::iter::from_fn(move || {
            let char = match rest.next()? {
                lead if lead.abs_diff(self.space) == 1 => Some(' '),
                lead @ IDEOGRAPH_LEAD..=LAST_IMPLICIT_LEAD => {
                    let (first, digits) = implicit_form(lead);
                    let append = |number: u32, byte: u8| {
                        number * BASE + u32::from(byte.saturating_sub(1 + u8::from(byte > self.space)))
                    };
                    char::from_u32(first + rest.by_ref().take(digits as usize).fold(0, append))
                }
                lead => self
                    .char_of_code(lead.into())
                    .or_else(|| self.char_of_code(u16::from_be_bytes([lead, rest.next()?]))),
            };
            Some(char.unwrap_or(char::REPLACEMENT_CHARACTER))
        })
    }

    fn char_of_code(&self, code: u16) -> Option<char> {
        let by_code = self.by_code.get_or_init(|| {
            let all = ('\0'..'\u{20000}').map(|char| (self.value(char), char));
            let mut by_code: Vec<_> = all.filter(|(value, _)| *value < STRING).collect();
            by_code.sort_unstable_by_key(|&(value, char)| (value, char.is_uppercase(), char));
            by_code.dedup_by_key(|(value, _)| *value);
            by_code
        });
        by_code.binary_search_by_key(&code, |(value, _)| *value).ok().map(|place| by_code[place].1)
    }
}

/// For a code that follows from the code point: the code point that counts as zero, and the number of digits.
fn implicit_form(lead: u8) -> (u32, u32) {
    if lead == IDEOGRAPH_LEAD { (FIRST_IDEOGRAPH, 2) } else { (0, 3) }
}
