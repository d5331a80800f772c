//! REGEXP_LIKE, REGEXP_INSTR, REGEXP_SUBSTR and REGEXP_REPLACE.

use std::borrow::Cow;

use super::Call;
use crate::{
    error::{SqlError, codes},
    expression::{
        pattern::{Flags, bytewise},
        regex_engine::{Captures, Regex},
        string::check_length,
    },
    value::Datum,
};

/// The bytes that the searches of one call may have to read, if each reads the rest of the text. A call cannot be interrupted.
const RESCANNED_BYTES_MAX: usize = 1 << 33;

/// The strings of a call. If the subject or the pattern is binary, each byte is one character.
struct Search<'c> {
    call: &'c Call<'c>,
    binary: bool,
    subject: Cow<'c, str>,
}

impl<'c> Search<'c> {
    fn new(call: &'c Call<'c>) -> Search<'c> {
        let mut search = Search { call, binary: call.is_binary(0) || call.is_binary(1), subject: "".into() };
        search.subject = search.string(0);
        search
    }

    fn string(&self, index: usize) -> Cow<'c, str> {
        if self.binary { bytewise(&self.call.values[index]).into() } else { self.call.text(index) }
    }

    fn result(&self, text: String) -> Datum {
        if self.binary {
            Datum::Binary(text.chars().map(|byte| byte as u8).collect())
        } else {
            Datum::Text(text)
        }
    }

    /// Runs `search` with the compiled pattern. The match type is the optional argument at `options`.
    fn with<T>(
        &self,
        options: usize,
        search: impl FnOnce(&Regex) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let call = self.call;
        let exact = self.binary || call.context.collation().is_case_sensitive();
        let mut flags = Flags { exact, ..Flags::default() };
        for letter in call.values.get(options).map(Datum::text).unwrap_or_default().chars() {
            match letter {
                'c' | 'i' => flags.exact = letter == 'c',
                'm' => flags.multi_line = true,
                'n' => flags.dot_matches_all = true,
                'u' => flags.unix_lines = true,
                _ => return Err(call.wrong_arguments()),
            }
        }
        call.context.with_regex(&self.string(1), flags, &self.subject, search)?
    }

    /// The offset of the position in the optional argument at `index`, which may be just past the end.
    fn start(&self, index: usize) -> Result<usize, SqlError> {
        let Ok(skipped) = usize::try_from(self.call.count_or(index, 1)?.saturating_sub(1)) else {
            let text = format!("Incorrect parameters in the call to native function '{}'", self.call.name());
            return Err(SqlError::new(codes::WRONG_PARAMETERS, text));
        };
        let mut offsets = self.subject.char_indices().map(|(at, _)| at).chain([self.subject.len()]);
        offsets.nth(skipped).ok_or_else(out_of_bounds)
    }
}

fn out_of_bounds() -> SqlError {
    SqlError::new(codes::REGEXP_INDEX, "Index out of bounds in regular expression search.")
}

/// The successive matches from an offset on. As in ICU, an empty match may follow another match directly.
fn matches(regex: &Regex, text: &str, start: usize) -> impl Iterator<Item = Result<Captures, SqlError>> {
    let (mut next, mut work, mut searches) = (Some(start), 0usize, 0);
    std::iter::from_fn(move || {
        let from = next?;
        work = work.saturating_add(text.len() - from);
        searches += 1;
        if work > RESCANNED_BYTES_MAX || searches > regex.searches_max() {
            next = None;
            let text = "Got error 'too many matches in a text of this length' from regexp";
            return Some(Err(SqlError::new(codes::BAD_PATTERN, text)));
        }
        let groups = match regex.captures_at(text, from).transpose()? {
            Ok(groups) => groups,
            failure => return Some(failure),
        };
        let found = groups.whole();
        next = match found.is_empty() {
            true => text[found.end..].chars().next().map(|skipped| found.end + skipped.len_utf8()),
            false => Some(found.end),
        };
        Some(Ok(groups))
    })
}

/// The match with this number, counted from 1.
fn occurrence(regex: &Regex, text: &str, start: usize, number: i64) -> Result<Option<Captures>, SqlError> {
    let mut all = (1..).zip(matches(regex, text, start));
    all.find(|(count, found)| *count >= number || found.is_err()).map(|(_, found)| found).transpose()
}

pub(super) fn like(call: &Call<'_>) -> Result<Datum, SqlError> {
    let search = Search::new(call);
    search.with(2, |regex| Ok(regex.is_match(&search.subject)?.into()))
}

pub(super) fn instr(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (search, number, returns_end) = (Search::new(call), call.count_or(3, 1)?, call.count_or(4, 0)?);
    if !matches!(returns_end, 0 | 1) {
        return Err(call.wrong_arguments());
    }
    search.with(5, |regex| {
        let subject = &*search.subject;
        let start =
            search.start(2).ok().filter(|start| *start < subject.len().max(1)).ok_or_else(out_of_bounds)?;
        // Unlike the other functions, this one lets `^` match at the starting position.
        let found = occurrence(regex, &subject[start..], 0, number)?.map(|groups| groups.whole());
        let offset = found.map(|found| start + if returns_end == 1 { found.end } else { found.start });
        Ok(Datum::Int(offset.map_or(0, |offset| subject[..offset].chars().count() as i64 + 1)))
    })
}

pub(super) fn substr(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (search, number) = (Search::new(call), call.count_or(3, 1)?);
    search.with(4, |regex| {
        let found = occurrence(regex, &search.subject, search.start(2)?, number)?;
        Ok(found.map_or(Datum::Null, |groups| search.result(search.subject[groups.whole()].to_owned())))
    })
}

pub(super) fn replace(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (search, number) = (Search::new(call), call.count_or(4, 0)?);
    let (subject, template) = (&*search.subject, search.string(2));
    search.with(5, |regex| {
        let (start, mut result, mut copied, mut work) = (search.start(3)?, String::new(), 0, 0usize);
        let mut substitute = |groups: Captures| {
            result += &subject[copied..groups.whole().start];
            copied = groups.whole().end;
            // A long template can expand to nothing.
            work = work.saturating_add(template.len());
            check_length(work / 8)?;
            expand(&template, (regex, subject), &groups, &mut result)
        };
        match number {
            _ if subject.is_empty() => {}
            0 => matches(regex, subject, start).try_for_each(|groups| substitute(groups?))?,
            _ => occurrence(regex, subject, start, number)?.map_or(Ok(()), substitute)?,
        }
        result += &subject[copied..];
        check_length(result.len()).map(|()| search.result(result))
    })
}

/// Appends a replacement, in which `$1` and `${name}` are groups and a backslash escapes the next character.
fn expand(
    template: &str,
    (regex, subject): (&Regex, &str),
    found: &Captures,
    out: &mut String,
) -> Result<(), SqlError> {
    let groups = found.groups();
    let text_of = |number: usize| groups[number].clone().map_or("", |range| &subject[range]);
    let invalid = || SqlError::new(codes::REGEXP_GROUP_NAME, "A capture group has an invalid name.");
    let mut characters = template.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => out.extend(characters.next()),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|next| *next != '}').collect();
                *out += text_of(regex.group_named(&name).ok_or_else(invalid)?);
            }
            '$' => {
                let digit = |next: &char| next.to_digit(10).map(|digit| digit as usize);
                let mut number = characters.next().as_ref().and_then(digit).ok_or_else(invalid)?;
                // Further digits belong to the number as long as such a group exists.
                while let Some(longer) = characters.peek().and_then(digit).map(|next| number * 10 + next)
                    && longer < groups.len()
                {
                    number = longer;
                    characters.next();
                }
                if number >= groups.len() {
                    return Err(out_of_bounds());
                }
                *out += text_of(number);
            }
            _ => out.push(character),
        }
        check_length(out.len())?;
    }
    Ok(())
}
