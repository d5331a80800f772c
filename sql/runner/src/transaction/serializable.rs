//! Which statements are transactions of their own because the session is SERIALIZABLE or REPEATABLE READ.

use twofold_sql_bind::tree::{NewRows, Statement};

use super::Transactions;
use crate::context::SessionContext;

impl Transactions {
    /// Whether a statement has to be a transaction of its own to see one moment alone: it reads several rows, one after the other.
    pub(crate) fn needs_transaction(&self, cx: &SessionContext, statement: &Statement) -> bool {
        if self.open.is_some() || !cx.session.autocommit || self.next_isolation(cx).is_read_committed() {
            return false;
        }
        match statement {
            Statement::Insert(insert) => {
                matches!(insert.source, NewRows::Select(_)) || !insert.given.is_empty()
            }
            Statement::Update(update) => !update.given.is_empty() || !update.applied.is_empty(),
            Statement::Delete(delete) => !delete.given.is_empty() || !delete.applied.is_empty(),
            Statement::Modify(_) => true,
            _ => false,
        }
    }
}
