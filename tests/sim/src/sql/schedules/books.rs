//! `SUM … FOR UPDATE` misses no committed row, even one that commits while it waits. Each writer of a book records the sum that it saw,
//! and adds a line worth 1. Only the lock on the book's first line keeps two writers apart.

use std::cell::Cell;

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Flaw, Outcome, Work,
        session::{Problem, Session, expect},
    },
};

/// Writers turn to the next book at this sum.
const SUM_MAX: i64 = 12;
const MISSED: &str = "a locking sum missed a row";

#[derive(Default)]
pub struct Books {
    /// The book in use, and the largest sum that an acknowledged commit has left in it.
    current: Cell<(u64, i64)>,
}

impl Books {
    async fn append(&self, session: &mut Session) -> Outcome {
        let (book, acknowledged) = self.current.get();
        let lock = if session.has_flaw(Flaw::UnlockedSum) { "" } else { " FOR UPDATE" };
        let text = format!(
            "SELECT COALESCE(MIN(id), 1), COALESCE(SUM(amount), 0) FROM books WHERE book = {book}{lock}"
        );
        session.begin_any().await?;
        let found = session.run(&text).await?;
        let (first_line, sum) = (found[0][0], found[0][1]);
        if first_line != 0 {
            session.attempt(&format!("INSERT INTO books VALUES ({book}, 0, 0, -1)"), &[1062]).await?;
        } else {
            session.pause(5).await;
            let id = session.fresh();
            session.run(&format!("INSERT INTO books VALUES ({book}, {id}, 1, {sum})")).await?;
        }
        session.commit().await?;
        if sum < acknowledged {
            return Err(Problem::wrong(
                MISSED,
                format!("`{text}` returns {found:?} after a sum of {acknowledged}"),
            ));
        }
        if first_line == 0 && session.is_current() && self.current.get().0 == book {
            session.mark("a locking sum was checked");
            self.current
                .update(|(_, known)| if sum < SUM_MAX { (book, known.max(sum + 1)) } else { (book + 1, 0) });
        }
        Ok(())
    }
}

impl Work for Books {
    fn definitions(&self) -> Vec<String> {
        vec!["CREATE TABLE books (book INT, id BIGINT, amount INT NOT NULL, seen INT NOT NULL, PRIMARY KEY (book, id))".into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            match session.random.one_in(3 * CHANGE_ODDS) {
                true => session.define("ALTER TABLE books FORCE", &[]).await.map(drop),
                false => self.append(session).await,
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            let text = "SELECT book, COUNT(*), MAX(seen) FROM books GROUP BY book \
                        HAVING COUNT(DISTINCT seen) <> COUNT(*) OR MAX(seen) <> COUNT(*) - 2";
            expect(MISSED, text, &session.run(text).await?, &[])
        })
    }

    fn restarted(&self, _: SystemRestart) {
        self.current.update(|(book, _)| (book, 0));
    }
}
