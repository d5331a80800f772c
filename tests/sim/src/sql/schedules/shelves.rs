//! Boxes of rows arrive on a shelf while autocommit statements at REPEATABLE READ change or read all of its rows. Each statement
//! finds only whole boxes. Under the InnoDB profile, no query sees what a session writes under LOCK TABLES before that ends.

use std::cell::Cell;

use twofold_apinode::sql::exec::Pending;

use crate::{
    history::SystemRestart,
    sql::{
        Outcome, Work,
        session::{Problem, Session, expect},
    },
};

const BOX_ROWS: i64 = 4;
const COUNT: &str = "SELECT COUNT(*) FROM shelves WHERE shelf = 0";

#[derive(Default)]
pub struct Shelves {
    /// The box of the session that has locked the table.
    hidden: Cell<Option<i64>>,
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
        let added = add_box(number, session).await;
        session.pause(60).await;
        self.hidden.set(None);
        session.run("UNLOCK TABLES").await.and(added)
    }

    async fn look_for_hidden(&self, session: &mut Session) -> Outcome {
        let Some(number) = self.hidden.get() else { return Ok(()) };
        let text = "SELECT COUNT(*) FROM shelves WHERE shelf = 1";
        session.value(text).await?;
        match self.hidden.get() == Some(number) {
            true => Err(Problem::wrong("a query passed LOCK TABLES", format!("`{text}` did not wait"))),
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
