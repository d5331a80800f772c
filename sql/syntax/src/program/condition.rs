//! Conditions: which handler takes one, and what SIGNAL, RESIGNAL and GET DIAGNOSTICS do with them.

use twofold_expr::{
    error::{Code, Signal, SqlError, codes as common},
    expression::{Level, Warnings},
    value::Datum,
};

use super::codes;

/// The items of a condition that SIGNAL can set.
pub(crate) const CONDITION_ITEMS: [&str; 12] = [
    "MESSAGE_TEXT",
    "MYSQL_ERRNO",
    "CLASS_ORIGIN",
    "SUBCLASS_ORIGIN",
    "CONSTRAINT_CATALOG",
    "CONSTRAINT_SCHEMA",
    "CONSTRAINT_NAME",
    "CATALOG_NAME",
    "SCHEMA_NAME",
    "TABLE_NAME",
    "COLUMN_NAME",
    "CURSOR_NAME",
];
/// The most characters of MESSAGE_TEXT, and of the other items.
const MESSAGE_MAX: usize = 128;
const ITEM_MAX: usize = 64;

/// The conditions that a handler takes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Matches {
    /// Those with this error number.
    Number(u64),
    /// Those with this SQLSTATE.
    State(String),
    /// SQLWARNING.
    Warning,
    /// NOT FOUND.
    NotFound,
    /// SQLEXCEPTION.
    Exception,
}

impl Matches {
    /// `None` unless it takes the condition. Among the handlers of a block, the one with the lowest rank runs.
    pub fn rank(&self, level: Level, condition: &SqlError) -> Option<u8> {
        let class = &condition.state()[..2];
        match self {
            Matches::Number(number) => (*number == u64::from(condition.number())).then_some(0),
            Matches::State(state) => (state == condition.state()).then_some(1),
            Matches::Warning => (class == "01" || level == Level::Warning).then_some(2),
            Matches::NotFound => (class == "02").then_some(2),
            Matches::Exception => {
                (level == Level::Error && !matches!(class, "00" | "01" | "02")).then_some(2)
            }
        }
    }
}

/// The condition for which a handler is running.
#[derive(Clone, Debug)]
pub struct Caught {
    /// Its severity.
    pub level: Level,
    /// The condition.
    pub condition: SqlError,
    /// The stacked diagnostics area: all conditions of the statement that raised it.
    pub area: Warnings,
    /// That statement's `ROW_COUNT()`.
    pub row_count: i64,
}

/// Removes a condition from a diagnostics area, so that it can be raised again.
pub fn withdraw(area: &mut Warnings, condition: &SqlError) {
    if let Some(at) = area.kept.iter().rposition(|(_, kept)| kept.code == condition.code) {
        area.kept.remove(at);
        area.count -= 1;
    }
}

/// The condition that SIGNAL raises for an SQLSTATE, before its SET clause.
pub fn signalled(state: &str) -> (Level, SqlError) {
    let (level, code, kind) = match &state[..2] {
        "01" => (Level::Warning, codes::SIGNALLED_WARNING, "warning"),
        "02" => (Level::Error, codes::SIGNALLED_NOT_FOUND, "not found"),
        _ => (Level::Error, codes::SIGNALLED_EXCEPTION, "exception"),
    };
    let signal = Some(Box::new(Signal { state: state.to_owned(), items: Vec::new() }));
    (level, SqlError { signal, ..SqlError::new(code, format!("Unhandled user-defined {kind} condition")) })
}

/// Sets one of `CONDITION_ITEMS`. A value that is too long is an error if `is_strict`, and is truncated otherwise.
///
/// # Errors
/// 1231 for NULL or an invalid error number, 1648 for a value that is too long.
pub fn set_item(
    condition: &mut SqlError,
    item: &'static str,
    value: &Datum,
    is_strict: bool,
) -> Result<(), SqlError> {
    let mut text = if value.is_null() { "NULL".to_owned() } else { value.text() };
    let number = text.trim().parse::<u16>().ok().filter(|number| *number > 0);
    if value.is_null() || item == "MYSQL_ERRNO" && number.is_none() {
        let text = format!("Variable '{item}' can't be set to the value of '{text:.200}'");
        return Err(SqlError::new(common::WRONG_VARIABLE_VALUE, text));
    }
    if let Some((end, _)) =
        text.char_indices().nth(if item == "MESSAGE_TEXT" { MESSAGE_MAX } else { ITEM_MAX })
    {
        if is_strict {
            return Err(SqlError::new(
                codes::ITEM_TOO_LONG,
                format!("Data too long for condition item '{item}'"),
            ));
        }
        text.truncate(end);
    }
    let state = condition.state().to_owned();
    let signal = condition.signal.get_or_insert_with(|| Box::new(Signal { state, items: Vec::new() }));
    match (item, number) {
        // No code of the server has this SQLSTATE, so it never mistakes the condition for one of its own.
        ("MYSQL_ERRNO", Some(number)) => condition.code = Code { number, ..codes::SIGNALLED_EXCEPTION },
        ("MESSAGE_TEXT", _) => condition.text = text,
        _ => {
            signal.items.retain(|(known, _)| *known != item);
            signal.items.push((item, text));
        }
    }
    Ok(())
}

/// The value of one of `CONDITION_ITEMS`, or of `RETURNED_SQLSTATE`.
pub fn item(condition: &SqlError, item: &str) -> Datum {
    let is_standard = |code: &str| code.starts_with(|first| matches!(first, '0'..='4' | 'A'..='H'));
    let origin = |is_standard| if is_standard { "ISO 9075" } else { "MySQL" }.into();
    let state = condition.state();
    match (item, &condition.signal) {
        ("MESSAGE_TEXT", _) => condition.text.as_str().into(),
        ("MYSQL_ERRNO", _) => Datum::UInt(condition.number().into()),
        ("RETURNED_SQLSTATE", _) => state.into(),
        (_, Some(signal)) => {
            signal.items.iter().find(|(known, _)| *known == item).map_or("", |(_, value)| value).into()
        }
        ("CLASS_ORIGIN", None) => origin(is_standard(state)),
        ("SUBCLASS_ORIGIN", None) => origin(is_standard(state) || state.ends_with("000")),
        _ => "".into(),
    }
}
