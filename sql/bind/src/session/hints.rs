//! The hint SET_VAR, which gives a variable another value for one statement.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level, Warnings},
    value::Datum,
};

use super::Session;

/// The variables that MySQL lets a hint set, and that have an effect here.
const HINTABLE: [&str; 15] = [
    "auto_increment_increment",
    "auto_increment_offset",
    "cte_max_recursion_depth",
    "div_precision_increment",
    "foreign_key_checks",
    "group_concat_max_len",
    "lock_wait_timeout",
    "max_execution_time",
    "sql_auto_is_null",
    "sql_mode",
    "sql_safe_updates",
    "sql_select_limit",
    "time_zone",
    "timestamp",
    "unique_checks",
];

/// The values that a statement's hints have replaced.
#[derive(Default)]
pub struct Hinted {
    /// `None` stands for the default.
    replaced: Vec<(&'static str, Option<Datum>)>,
    warnings: Warnings,
}

impl Session {
    /// As in MySQL, an invalid hint only gives a warning.
    ///
    /// # Errors
    /// 1235 for a valid value that is not supported.
    pub fn apply_hints(&mut self, hints: &[(String, Datum)]) -> Result<Hinted, SqlError> {
        let (mut hinted, context) = (Hinted::default(), Context::default());
        for (name, value) in hints {
            let set = match HINTABLE.into_iter().find(|known| known == name) {
                Some(name) if hinted.replaced.iter().any(|(known, _)| *known == name) => Err(SqlError::new(
                    codes::DUPLICATE_HINT,
                    format!("Hint SET_VAR({name}) is ignored as duplicated"),
                )),
                Some(name) => {
                    let old =
                        self.variable(name).ok().filter(|_| name != "timestamp" || self.fixed_time.is_some());
                    self.set(name, Some(value), &context).map(|()| hinted.replaced.push((name, old)))
                }
                None if self.variable(name).is_err_and(|error| error.code == codes::UNKNOWN_VARIABLE) => {
                    Err(SqlError::new(
                        codes::UNRESOLVED_HINT,
                        format!("Unresolved name '{name}' for SET_VAR hint"),
                    ))
                }
                None => Err(SqlError::new(
                    codes::NOT_HINTABLE,
                    format!("Variable '{name}' cannot be set using SET_VAR hint."),
                )),
            };
            match set {
                Err(error) if error.code == codes::NOT_SUPPORTED => {
                    self.end_hints(hinted);
                    return Err(error);
                }
                Err(error) => context.warnings.borrow_mut().push(Level::Warning, error),
                Ok(()) => {}
            }
        }
        Ok(Hinted { warnings: context.warnings.take(), ..hinted })
    }

    /// Restores the variables, and adds the warnings of the hints to those of their statement.
    pub fn end_hints(&mut self, hinted: Hinted) {
        for (name, old) in hinted.replaced {
            // The variable has had this value before.
            _ = self.set(name, old.as_ref(), &Context::default());
        }
        self.warnings.append(hinted.warnings);
    }
}
