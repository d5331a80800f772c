//! What MySQL 8.4 parses is no syntax error. MySQL's `PREPARE` has confirmed every line of the files here.

use super::super::{named, parse, text};

/// Statements that together have every clause and option of the statements that Twofold supports.
const FORMS: &str = include_str!("forms.txt");
/// The keywords that are not reserved, from `information_schema.KEYWORDS`, without five that MySQL refuses as names.
const KEYWORDS: &str = include_str!("keywords.txt");
/// Statements in which `§` stands for a name. MySQL refuses the keywords after `--` there.
const NAMES: &str = include_str!("names.txt");

/// The number and text of the error that parsing gives.
fn failure(statement: &str) -> Option<(u16, String)> {
    let parse_one =
        |text: &String| if named::is_named(text) { named::parse(text).err() } else { parse(text).err() };
    let error = text::split_in(statement.as_bytes(), Default::default())
        .map_or_else(Some, |all| all.iter().find_map(parse_one))?;
    Some((error.number(), format!("{statement}: {}", error.text)))
}

#[test]
fn no_form_is_a_syntax_error() {
    let wrong: Vec<_> = FORMS.lines().filter_map(failure).filter(|(number, _)| *number == 1064).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn keywords_that_are_not_reserved_are_names() {
    let mut wrong = Vec::new();
    for line in NAMES.lines() {
        let (template, refused) = line.split_once(" -- ").unwrap_or((line, ""));
        let allowed =
            KEYWORDS.split_whitespace().filter(|word| !refused.split(' ').any(|other| other == *word));
        let statements = allowed.map(|word| template.replace('§', word));
        // FULL JOIN is refused, so that it does not silently become an inner join.
        wrong.extend(
            statements.filter(|text| !text.contains("t FULL JOIN")).filter_map(|text| failure(&text)),
        );
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn aliases_of_earlier_releases_still_parse() {
    for statement in
        ["SELECT 1 @v", "SELECT 1 AS @v, 2", "SELECT a FROM t @v", "SELECT a FROM t AS @v WHERE a"]
    {
        assert_eq!(failure(statement), None);
    }
}
