//! Boxes of rows arrive on a shelf while autocommit statements at REPEATABLE READ change or read all of its rows. Each statement
//! finds only whole boxes. Under the InnoDB profile, no query sees what a session writes under LOCK TABLES before that ends.

use std::cell::Cell;

use twofold_sql_exec::Pending;

use crate::{
    history::SystemRestart,
    sql::{
        Outcome, Work,
        session::{Problem, Session, expect},
    },
};

const BOX_ROWS: i64 = 4;
const PASSED: &str = "a query passed LOCK TABLES";
const COUNT: &str = "SELECT COUNT(*) FROM shelves WHERE shelf = 0";

#[derive(Default)]
pub struct Shelves {
    /// The box of the session that has locked the table.
    hidden: Cell<Option<i64>>,
    /// The latest such box that has got both of its labels, which are rows on another shelf.
    labeled: Cell<Option<i64>>,
}

async fn add_box(number: i64, session: &mut Session) -> Outcome {
    let rows =
        Vec::from_iter((0..BOX_ROWS).map(|row| format!("({}, {number}, 0, 0)", BOX_ROWS * number + row)));
    session.run(&format!("INSERT INTO shelves VALUES {}", rows.join(", "))).await.map(drop)
}

async fn expect_whole_boxes(text: &str, session: &mut Session) -> Outcome {
    session.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    let rows = session.value(text).await?;
    expect("a statement found a part of a commit", text, &[vec![rows % BOX_ROWS]], &[vec![0]])
}

impl Shelves {
    async fn add_under_lock(&self, session: &mut Session) -> Outcome {
        let (number, shared) = (session.fresh() as i64, session.port.shared.clone());
        session.run("LOCK TABLES shelves WRITE").await?;
        // A fault can release the lock.
        self.hidden.set(Some(number).filter(|_| shared.is_calm && shared.has_innodb_profile));
        let is_watched = self.hidden.get().is_some();
        let added = async {
            add_box(number, session).await?;
            // Each label is a commit of its own.
            for _ in (0..2).filter(|_| is_watched) {
                let id = BOX_ROWS * session.fresh() as i64;
                session.run(&format!("INSERT INTO shelves VALUES ({id}, {number}, 2, 0)")).await?;
                session.pause(30).await;
            }
            self.labeled.set(Some(number));
            Ok(())
        }
        .await;
        session.pause(30).await;
        self.hidden.set(None);
        session.run("UNLOCK TABLES").await.and(added)
    }

    async fn look_for_hidden(&self, session: &mut Session) -> Outcome {
        let Some(number) = self.hidden.get() else { return Ok(()) };
        let text = "SELECT COUNT(*) FROM shelves WHERE shelf = 1";
        let has_transaction = session.random.one_in(2);
        if has_transaction {
            session.begin_any().await?;
        }
        session.value(text).await?;
        let is_hidden = self.hidden.get() == Some(number);
        if has_transaction {
            // The query has waited for its table, so its snapshot must have all that was written under the lock.
            let text = format!("SELECT COUNT(*) FROM shelves WHERE shelf = 2 AND box = {number}");
            if self.labeled.get() == Some(number) {
                expect(PASSED, &text, &session.run(&text).await?, &[vec![2]])?;
            }
            session.commit().await?;
        }
        match is_hidden {
            true => Err(Problem::wrong(PASSED, format!("`{text}` did not wait"))),
            false => Ok(()),
        }
    }
}

impl Work for Shelves {
    fn definitions(&self) -> Vec<String> {
        vec!["CREATE TABLE shelves (id BIGINT UNSIGNED PRIMARY KEY, box BIGINT, shelf BIGINT, moves BIGINT, KEY (shelf))".into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            for _ in 0..4 {
                self.look_for_hidden(session).await?;
                match session.random.below(32) {
                    0 => self.add_under_lock(session).await?,
                    1..14 => add_box(session.fresh() as i64, session).await?,
                    14..18 => expect_whole_boxes(COUNT, session).await?,
                    18..22 => {
                        expect_whole_boxes("UPDATE shelves SET moves = moves + 1 WHERE shelf = 0", session)
                            .await?
                    }
                    _ => expect_whole_boxes("DELETE FROM shelves WHERE shelf = 0", session).await?,
                }
            }
            Ok(())
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(expect_whole_boxes(COUNT, session))
    }

    fn restarted(&self, _: SystemRestart) {}
}
