//! Finds the delimiter and the header of a file, and the column of each field.

use super::{column::Column, records::Records};

/// The delimiters that are detected, most likely first.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// Records among which the header is looked for.
const HEADER_RECORDS: usize = 30;

/// What a position of each record holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// The column with this index.
    Column(usize),
    /// Values that are not imported.
    Ignored,
    /// Nothing: the header has no name here.
    Unnamed,
}

#[derive(Debug)]
pub struct Header {
    pub delimiter: u8,
    pub line: u64,
    pub names: Vec<String>,
    /// Whether a space follows every delimiter.
    pub is_padded: bool,
    /// The number of rows above it that are not empty.
    pub titles: usize,
}

/// The column that a name means. Case, spaces and punctuation matter only where they tell columns apart.
fn column_named(name: &str, columns: &[Column]) -> Option<usize> {
    let plain = |name: &str| name.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    let only = |is_same: &dyn Fn(&str) -> bool| {
        let mut found = (0..columns.len()).filter(|&at| is_same(&columns[at].name));
        found.next().filter(|_| found.next().is_none())
    };
    let (exact, wanted) = (super::formula::unescape(name).unwrap_or(name), plain(name));
    only(&|other| other == exact)
        .or_else(|| only(&|other| other.eq_ignore_ascii_case(exact.trim())))
        .or_else(|| only(&|other| !wanted.is_empty() && plain(other) == wanted))
}

/// The first of the records at the start of a file that name the most columns.
pub fn find(start: &[u8], delimiter: Option<u8>, columns: &[Column]) -> Result<Header, String> {
    let (mut best, mut first_error) = (None, None);
    for delimiter in delimiter.map_or(DELIMITERS.to_vec(), |given| vec![given]) {
        let (mut records, mut titles) = (Records::new(start, delimiter), 0);
        for _ in 0..HEADER_RECORDS {
            let record = match records.read() {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(error) => {
                    first_error.get_or_insert(error);
                    break;
                }
            };
            let (mut rest, line) = (record.fields.iter().skip(1), record.line);
            let is_padded =
                rest.len() > 0 && rest.all(|field| !field.is_quoted && field.text.starts_with(' '));
            let names: Vec<String> = record.fields.into_iter().map(|field| field.text).collect();
            let is_empty = names.iter().all(|name| name.trim().is_empty());
            let mut known: Vec<usize> = names.iter().filter_map(|name| column_named(name, columns)).collect();
            known.sort_unstable();
            known.dedup();
            if known.len() > best.as_ref().map_or(0, |(most, _)| *most) {
                best = Some((known.len(), Header { delimiter, line, names, is_padded, titles }));
            }
            if known.len() == columns.len() {
                break;
            }
            titles += usize::from(!is_empty);
        }
    }
    match (best, first_error) {
        (Some((_, header)), _) => Ok(header),
        (None, Some(error)) => Err(error),
        (None, None) if start.trim_ascii().is_empty() => Err("the file is empty".into()),
        (None, None) => Err(format!(
            "found no header: none of the first {HEADER_RECORDS} rows names a column of the table ({}); name the fields with --columns",
            list(columns)
        )),
    }
}

/// The delimiter that gives the first record of a file without a header `width` fields.
pub fn delimiter_for(start: &[u8], width: usize) -> u8 {
    let fits = |delimiter: &u8| matches!(Records::new(start, *delimiter).read(), Ok(Some(record)) if record.fields.len() == width);
    DELIMITERS.into_iter().find(fits).unwrap_or(b',')
}

/// The target of each name. Generated columns are ignored, so that an exported file can be imported.
pub fn targets(names: &[String], columns: &[Column], ignores_unknown: bool) -> Result<Vec<Target>, String> {
    let mut targets = Vec::new();
    for name in names {
        targets.push(match column_named(name, columns) {
            Some(at) if columns[at].is_generated => Target::Ignored,
            Some(at) if targets.contains(&Target::Column(at)) => {
                return Err(format!("column `{}` is named twice", columns[at].name));
            }
            Some(at) => Target::Column(at),
            None if ignores_unknown => Target::Ignored,
            None if name.trim().is_empty() => Target::Unnamed,
            None => {
                return Err(format!(
                    "the table has no column {:?} (it has {}); rename it, or use --ignore-unknown-columns",
                    name.trim(),
                    list(columns)
                ));
            }
        });
    }
    match targets.iter().any(|target| matches!(target, Target::Column(_))) {
        true => Ok(targets),
        false => Err("no column that can be written is named".into()),
    }
}

fn list(columns: &[Column]) -> String {
    columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(", ")
}
