//! The literal start of a LIKE pattern, as far as an index can search for it.
//!
//! LIKE compares character by character, whereas an index compares whole sort keys. The two agree unless the collation
//! contracts several characters into one weight, so the prefix ends before any character that could take part in that.

use twofold_expr::value::Datum;
use twofold_proto::{
    catalog::schema::ColumnType,
    row::{collation::Collation, value::Value},
};
use twofold_sql_bind::tree::BoundTable;

/// A longer prefix would hardly narrow the search.
const CHARS_MAX: usize = 128;

/// A string whose sort key begins that of every value of the column that matches the pattern.
pub(super) fn of(table: &BoundTable, column: usize, pattern: &Datum, escape: Option<char>) -> Option<Value> {
    let (definition, sql_type) = (table.schema.column(column), table.sql_type(column));
    match (definition.column_type, pattern) {
        (ColumnType::Text { .. }, Datum::Text(pattern) | Datum::Json(pattern, _)) => {
            of_text(table, column, literal(pattern.chars(), escape))
        }
        (ColumnType::Binary { max_bytes }, Datum::Text(_) | Datum::Json(..) | Datum::Binary(_))
            if sql_type.is_binary() =>
        {
            let bytes = pattern.as_bytes()?.iter().copied().map(char::from);
            let prefix: Vec<u8> =
                literal(bytes, escape).take(room(max_bytes)).map(|byte| byte as u8).collect();
            (!prefix.is_empty()).then(|| prefix.into())
        }
        _ => None,
    }
}

/// Likewise, for the values of a text column that begin with these characters.
pub(super) fn of_text(table: &BoundTable, column: usize, start: impl Iterator<Item = char>) -> Option<Value> {
    let definition = table.schema.column(column);
    let ColumnType::Text { max_chars } = definition.column_type else { return None };
    let prefix = searchable(start.take(room(max_chars)), definition.collation);
    (!prefix.is_empty() && table.sql_type(column).is_text()).then(|| prefix.into())
}

/// The length of a prefix for a column. The caller appends one character, and the result must still fit.
fn room(length: u32) -> usize {
    CHARS_MAX.min((length as usize).saturating_sub(1))
}

/// The characters before the first wildcard.
fn literal(mut pattern: impl Iterator<Item = char>, escape: Option<char>) -> impl Iterator<Item = char> {
    std::iter::from_fn(move || match pattern.next()? {
        char if Some(char) == escape => pattern.next(),
        '%' | '_' => None,
        char => Some(char),
    })
}

fn searchable(literal: impl Iterator<Item = char>, collation: Collation) -> String {
    // Only this collation has contractions.
    if collation != Collation::ContractingAiCi {
        return literal.collect();
    }
    // A character without weight matches a combining mark.
    let has_weight = |char: char| !collation.sort_key(char.encode_utf8(&mut [0; 4])).is_empty();
    let mut prefix: String =
        literal.take_while(|char| (stands_alone(*char) || takes_marks(*char)) && has_weight(*char)).collect();
    if prefix.ends_with(takes_marks) {
        prefix.pop();
    }
    prefix
}

/// Whether the weight of a character never depends on the next one: Latin, Greek, Hebrew, punctuation and East Asian scripts.
fn stands_alone(char: char) -> bool {
    matches!(char, '\0'..='\u{3ff}' | '\u{5d0}'..='\u{5ea}' | '\u{1e00}'..='\u{20bf}' | '\u{3000}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}')
}

/// Whether a combining mark can change the weight of a character, as in Cyrillic and Arabic.
fn takes_marks(char: char) -> bool {
    matches!(char, '\u{400}'..='\u{52f}' | '\u{620}'..='\u{64a}')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twofold_expr::{
        expression::{Context, tree::Expr},
        types::SqlType,
    };

    use super::*;

    #[test]
    fn the_prefix_ends_at_a_wildcard_or_a_possible_contraction() {
        let prefix =
            |pattern: &str| searchable(literal(pattern.chars(), Some('\\')), Collation::ContractingAiCi);
        let cases = [
            ("abc%d", "abc"),
            ("a_c", "a"),
            ("%a", ""),
            (r"10\%\_%", "10%_"),
            ("Müller%", "Müller"),
            ("東京%", "東京"),
            ("Мари%", "Мар"),
            ("ми\u{1}%", "м"),
            ("aเก%", "a"),
        ];
        for (pattern, expected) in cases {
            assert_eq!(prefix(pattern), expected, "{pattern}");
        }
    }

    /// Characters that contract, expand, pad or have no weight in some collation.
    const TRICKY: [char; 24] = [
        'a', 'A', 'á', 's', 'ß', 'l', 'L', '·', ' ', '\t', '\u{1}', '\u{a0}', '\u{301}', '\u{306}', 'и', 'И',
        'й', 'ا', '\u{653}', 'เ', 'ก', 'か', '\u{3099}', '😀',
    ];

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn every_match_has_the_sort_key_of_the_prefix(
            pairs in prop::collection::vec((0..TRICKY.len(), 0..TRICKY.len()), 1..4),
            rest in prop::collection::vec(prop::sample::select(&TRICKY[..]), 0..3),
            collation in prop::sample::select(&Collation::ALL[..]),
        ) {
            let start: String = pairs.iter().map(|(at, _)| TRICKY[*at]).collect();
            // Each character is replaced by some other one that LIKE takes for it.
            let equal = |&(at, skipped): &(usize, usize)| {
                let text = |char: char| Box::new(Expr::Constant(Datum::Text(char.into()), SqlType::Varchar(1)));
                let is_equal = |other: &&char| {
                    let like = Expr::Like(text(**other), text(TRICKY[at]), None).collated_by(Some(collation));
                    like.holds(&[], &Context::default()).unwrap()
                };
                *TRICKY.iter().filter(is_equal).cycle().nth(skipped).expect("it equals itself")
            };
            let text: String = pairs.iter().map(equal).chain(rest).collect();
            let prefix = searchable(start.chars(), collation);
            let (short, long) = (collation.sort_key(&prefix), collation.sort_key(&format!("{prefix}a")));
            let shared = short.iter().zip(&long).take_while(|(a, b)| a == b).count();
            prop_assert!(collation.sort_key(&text).starts_with(&short[..shared]), "{:?} for {:?}", text, start);
        }
    }
}
