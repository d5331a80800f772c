//! SIGNAL, RESIGNAL and GET DIAGNOSTICS.

use twofold_expr::{
    error::SqlError,
    expression::{Context, Level},
    sql_mode::SqlMode,
    value::Datum,
};
use twofold_sql_bind::tree::{Diagnostics, Signal};
use twofold_sql_syntax::program::{codes, condition};

use crate::programs::Interpreter;

impl Interpreter<'_> {
    /// Raises a condition: as the statement's error, or as its warning.
    pub(crate) fn signal(&self, signal: &Signal, context: &Context<'_>) -> Result<(), SqlError> {
        let caught = self.programs.caught.as_deref().filter(|_| signal.resignals);
        if signal.resignals && caught.is_none() {
            return Err(SqlError::new(codes::RESIGNAL_WITHOUT_HANDLER, "RESIGNAL when handler not active"));
        }
        let mut area = caught.map(|caught| caught.area.clone()).unwrap_or_default();
        let (level, mut raised) = match (&signal.state, caught) {
            (None, Some(caught)) => {
                condition::withdraw(&mut area, &caught.condition);
                (caught.level, caught.condition.clone())
            }
            (state, _) => {
                let (level, mut raised) = condition::signalled(state.as_deref().unwrap_or("45000"));
                caught.into_iter().for_each(|caught| raised.text.clone_from(&caught.condition.text));
                (level, raised)
            }
        };
        for (item, value) in &signal.items {
            condition::set_item(
                &mut raised,
                item,
                &value.evaluate(&[], context)?,
                context.sql_mode.has(SqlMode::STRICT),
            )?;
        }
        context.warnings.replace(area);
        if level == Level::Error {
            return Err(raised);
        }
        context.warnings.borrow_mut().push(level, raised);
        Ok(())
    }

    /// Assigns items of a diagnostics area to variables.
    pub(crate) async fn get_diagnostics(
        &mut self,
        get: &Diagnostics,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let (area, row_count) = match (get.stacked, &self.programs.caught) {
            (false, _) => (&self.session.warnings, self.session.row_count),
            (true, Some(caught)) => (&caught.area, caught.row_count),
            (true, None) => {
                return Err(SqlError::new(
                    codes::STACKED_WITHOUT_HANDLER,
                    "GET STACKED DIAGNOSTICS when handler not active",
                ));
            }
        };
        let number = get.condition.as_ref().map(|number| number.evaluate(&[], context)).transpose()?;
        let row: Vec<Datum> =
            match number.map(|number| area.kept.get((number.to_f64() as usize).checked_sub(1)?)) {
                Some(Some((_, condition))) => {
                    get.items.iter().map(|item| condition::item(condition, item)).collect()
                }
                Some(None) => {
                    // The statement itself succeeds.
                    let error = SqlError::new(codes::BAD_CONDITION_NUMBER, "Invalid condition number");
                    self.session.warnings.push(Level::Error, error);
                    return Ok(());
                }
                None => {
                    let value = |item: &&str| {
                        Datum::Int(if *item == "NUMBER" { area.kept.len() as i64 } else { row_count })
                    };
                    get.items.iter().map(value).collect()
                }
            };
        self.set_all(&get.settings, &row, context).await
    }
}
