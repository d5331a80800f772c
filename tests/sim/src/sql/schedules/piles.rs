//! An UPDATE or DELETE through an index finds all rows of a pile, right after their insert and beside other such statements.

use std::cell::RefCell;

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Outcome, Work,
        session::{Session, expect},
    },
};

const MISSED: &str = "a range write missed a row";
/// Other sessions choose among so many of the latest piles.
const SHARED_MAX: usize = 3;

#[derive(Default)]
pub struct Piles {
    /// Piles whose insert has been acknowledged. Their owners may have deleted them since.
    shared: RefCell<Vec<i64>>,
}

fn rows_of(pile: i64) -> i64 {
    1 + pile % 12
}

/// Runs a write alone or in a transaction, and returns its affected rows once it has committed.
async fn write(text: &str, session: &mut Session) -> Outcome<i64> {
    if session.random.one_in(2) {
        return session.value(text).await;
    }
    session.begin("READ COMMITTED").await?;
    let affected = session.value(text).await?;
    session.pause(5).await;
    session.commit().await.map(|()| affected)
}

fn increment(pile: i64, session: &mut Session) -> String {
    let filter = session.random.pick(&["= {}", "IN (-1, {})", "= {} AND weight % 1000 < 999"]);
    format!("UPDATE stones SET weight = weight + 1 WHERE pile {}", filter.replace("{}", &pile.to_string()))
}

impl Piles {
    async fn build_and_remove(&self, session: &mut Session) -> Outcome {
        let pile = session.fresh() as i64;
        let row = |stone| format!("({id}, {id}, {pile}, 0)", id = 16 * pile + stone);
        let rows: Vec<String> = (0..rows_of(pile)).map(row).collect();
        session.run(&format!("INSERT INTO stones VALUES {}", rows.join(", "))).await?;
        if session.is_current() {
            let mut shared = self.shared.borrow_mut();
            shared.insert(0, pile);
            shared.truncate(SHARED_MAX);
        }
        for text in [increment(pile, session), format!("DELETE FROM stones WHERE pile = {pile}")] {
            expect(MISSED, &text, &[vec![write(&text, session).await?]], &[vec![rows_of(pile)]])?;
            session.pause(20).await;
        }
        session.mark("a range was updated and deleted");
        Ok(())
    }

    async fn meddle(&self, session: &mut Session) -> Outcome {
        let shared = self.shared.borrow().clone();
        let Some(&pile) = shared.get(session.random.below(SHARED_MAX as u64) as usize) else { return Ok(()) };
        let text = increment(pile, session);
        match write(&text, session).await? {
            0 => Ok(()),
            affected => expect(MISSED, &text, &[vec![affected]], &[vec![rows_of(pile)]]),
        }
    }
}

impl Work for Piles {
    fn definitions(&self) -> Vec<String> {
        vec!["CREATE TABLE stones (id BIGINT UNSIGNED PRIMARY KEY, serial BIGINT UNIQUE, pile BIGINT, weight INT, KEY (pile))".into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(3 * CHANGE_ODDS) {
                return session.define("ALTER TABLE stones FORCE", &[]).await.map(drop);
            }
            if session.random.one_in(2) {
                self.meddle(session).await
            } else {
                self.build_and_remove(session).await
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            let text = "SELECT pile, COUNT(*) FROM stones GROUP BY pile \
                        HAVING MIN(weight) <> MAX(weight) OR COUNT(*) <> 1 + pile % 12";
            expect(MISSED, text, &session.run(text).await?, &[])
        })
    }

    fn restarted(&self, _: SystemRestart) {
        self.shared.take();
    }
}
