//! The sort keys of collations that compare letters first, then accents, then case.
//!
//! ```text
//! key    primary codes, 00, level [level]
//! level  {run of common weights | other weight} last run
//! ```
//!
//! As in MySQL, each character has its own weights: there are no contractions. Most secondary and tertiary weights are the
//! *common* one, which is the least, so runs of it are stored as their length. `levels.py` generates the table of weights.

use std::{iter::repeat_n, sync::LazyLock};

use super::{
    IMPLICIT, PAGE, Strength, put_ascii, put_implicit, put_syllable, put_value, section_of, u16_at, value_of,
};

const TABLE: &[u8] = include_bytes!("levels.bin");
const PAGES: &[u8] = section_of(TABLE, 0);
const VALUES: &[u8] = section_of(TABLE, 1);
const WEIGHTS: &[u8] = section_of(TABLE, 2);

/// Ends the primary codes, none of which contains it.
pub(super) const SEPARATOR: u8 = 0;
const COMMON: u8 = 0;
/// The common weights that one byte can stand for.
const RUN_MAX: u8 = 32;
/// Plus the length of a run that ends its level. A longer one sorts later.
const LAST_RUN: u8 = 1;
/// A run of [`RUN_MAX`] weights.
const FULL_RUN: u8 = LAST_RUN + RUN_MAX;
/// Plus a weight, or minus the length of the run before one. A longer run sorts earlier.
const WEIGHT: u8 = FULL_RUN + RUN_MAX;
/// Plus the level, precedes a weight in a search term. No primary code begins with it.
const TERM_WEIGHT: u8 = 0xe0;

/// The weights of a character at a level, where 0 is the secondary one.
#[inline]
fn weights(char: char, level: u8) -> &'static [u8] {
    let point = char as usize;
    let page = usize::from(u16_at(PAGES, point / PAGE));
    let mut at = usize::from(u16_at(VALUES, page * PAGE + point % PAGE));
    if level > 0 {
        at += 1 + usize::from(WEIGHTS[at]);
    }
    &WEIGHTS[at + 1..][..WEIGHTS[at].into()]
}

fn put_primary(char: char, out: &mut Vec<u8>) {
    match value_of(char) {
        // MySQL also decomposes the unassigned end of the block.
        IMPLICIT if ('\u{d7a4}'..='\u{d7af}').contains(&char) => put_syllable(char.into(), out),
        IMPLICIT => put_implicit(char, out),
        // MySQL keeps only the first eight weights of this ligature.
        _ if char == '\u{fdfa}' => {
            "\u{635}\u{644}\u{649} \u{627}\u{644}\u{644}\u{647}"
                .chars()
                .for_each(|char| put_primary(char, out));
        }
        value => put_value(value, out),
    }
}

fn put_level(text: &str, level: u8, out: &mut Vec<u8>) {
    let mut run = 0;
    for &weight in text.chars().flat_map(|char| weights(char, level)) {
        if weight == COMMON {
            run = (run + 1) % RUN_MAX;
            if run == 0 {
                out.push(FULL_RUN);
            }
            continue;
        }
        if run > 0 {
            out.push(WEIGHT - std::mem::take(&mut run));
        }
        match WEIGHT.saturating_add(weight) {
            u8::MAX => out.extend([u8::MAX, weight]),
            code => out.push(code),
        }
    }
    out.push(LAST_RUN + run);
}

pub(super) fn put_primary_codes(text: &str, out: &mut Vec<u8>) {
    if text.is_ascii() {
        put_ascii(text, out);
    } else {
        text.chars().for_each(|char| put_primary(char, out));
    }
}

pub(super) fn put_sort_key(text: &str, strength: Strength, out: &mut Vec<u8>) {
    put_primary_codes(text, out);
    out.push(SEPARATOR);
    (0..strength as u8).for_each(|level| put_level(text, level, out));
}

/// Appends each character's primary codes, directly followed by its uncommon weights.
pub(super) fn put_term(text: &str, strength: Strength, out: &mut Vec<u8>) {
    for char in text.chars() {
        put_primary(char, out);
        for level in 0..strength as u8 {
            let uncommon = weights(char, level).iter().filter(|weight| **weight != COMMON);
            out.extend(uncommon.flat_map(|weight| [TERM_WEIGHT + level, *weight]));
        }
    }
}

/// Reverses [`put_level`].
fn read_level(bytes: &mut impl Iterator<Item = u8>) -> Vec<u8> {
    let mut weights = Vec::new();
    while let Some(code) = bytes.next() {
        match code {
            ..FULL_RUN => {
                weights.extend(repeat_n(COMMON, code.saturating_sub(LAST_RUN).into()));
                break;
            }
            FULL_RUN..=WEIGHT => weights.extend(repeat_n(COMMON, (WEIGHT - code).into())),
            u8::MAX => weights.extend(bytes.next()),
            _ => weights.push(code - WEIGHT),
        }
    }
    weights
}

/// Gives letters the accents and case that the rest of their sort key records, where a single character has them.
pub(super) fn respell(letters: &str, further: &[u8]) -> String {
    fn primary(char: char) -> Vec<u8> {
        let mut codes = Vec::new();
        put_primary(char, &mut codes);
        codes
    }
    /// The alphabets and kana, by primary codes.
    static VARIANTS: LazyLock<Vec<(Vec<u8>, char)>> = LazyLock::new(|| {
        let mut all: Vec<_> = ('\0'..'\u{3100}').map(|char| (primary(char), char)).collect();
        all.sort_unstable();
        all
    });
    let mut bytes = further.iter().copied();
    let (secondary, mut tertiary) = (read_level(&mut bytes), read_level(&mut bytes));
    tertiary.resize(secondary.len(), COMMON);
    let (mut accents, mut cases) = (secondary.chunk_by(|_, next| *next != COMMON), &tertiary[..]);
    let spell = |letter: char| {
        let (codes, accent) = (primary(letter), accents.next().unwrap_or_default());
        let case = cases.split_off(..accent.len()).unwrap_or_default();
        let variants = VARIANTS[VARIANTS.partition_point(|(own, _)| *own < codes)..].iter();
        let mut variants = variants.take_while(|(own, _)| *own == codes).map(|(_, char)| *char);
        variants.find(|char| weights(*char, 0) == accent && weights(*char, 1) == case).unwrap_or(letter)
    };
    letters.chars().map(spell).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        limits::{ENTRY_BYTES_MAX, KEY_BYTES_MAX},
        row::collation::Collation,
    };

    fn level(text: &str, level: u8) -> (Vec<u8>, Vec<u8>) {
        let mut codes = Vec::new();
        put_level(text, level, &mut codes);
        (text.chars().flat_map(|char| weights(char, level)).copied().collect(), codes)
    }

    proptest! {
        #[test]
        fn runs_sort_as_their_weights(texts in prop::collection::vec("((a{31})?[aaAé\u{20e1}\u{101fd}]{0,3}){0,3}", 12), number in 0..2u8) {
            let levels: Vec<_> = texts.iter().map(|text| level(text, number)).collect();
            for (weights, codes) in &levels {
                prop_assert_eq!(&read_level(&mut codes.iter().copied()), weights);
                for other in &levels {
                    prop_assert_eq!(codes.cmp(&other.1), weights.cmp(&other.0));
                }
            }
        }

        #[test]
        fn any_bytes_can_be_shown(primary: Vec<u8>, further: Vec<u8>) {
            let key = [primary, vec![SEPARATOR], further].concat();
            prop_assert!(Collation::AsCs.text_of_key(&key).chars().count() <= key.len());
        }
    }

    #[test]
    fn a_key_is_shown_with_its_accents_and_case() {
        let shown = |collation: Collation| collation.text_of_key(&collation.sort_key("Việt 7, Ёж"));
        assert_eq!([Collation::AsCs, Collation::AsCi].map(shown), ["Việt 7, Ёж", "việt 7, ёж"]);
    }

    #[test]
    fn the_key_of_every_character_fits_an_index_entry() {
        let longest = ('\0'..'\u{20000}').map(|char| Collation::AsCs.sort_key(&char.to_string()).len()).max();
        // The separator is escaped.
        assert!(
            (longest.unwrap() + 1) * (KEY_BYTES_MAX / 4) <= ENTRY_BYTES_MAX - 2 * KEY_BYTES_MAX,
            "{longest:?}"
        );
    }
}
