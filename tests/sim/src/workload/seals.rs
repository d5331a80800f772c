//! Snapshots that are closed at once. Beside writes, their seals begin epochs much faster than the president does.

use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::{catalog::Table, ids::TableSet};

use super::{
    Step,
    users::{Evidence, User, Work},
};
use crate::checkers::Verdict;

/// The workload. The others judge whether their commits survive.
#[derive(Debug)]
pub struct Seals;

impl Work for Seals {
    type Waits = ();

    fn tables(&self) -> Vec<Table> {
        Vec::new()
    }

    fn next(&mut self, user: &mut User<'_, ()>) -> Step {
        let handle = user.fresh();
        user.ask((), Request::OpenSnapshot { handle, tables: TableSet::EMPTY, is_exact: true })
    }

    fn answered(&mut self, (): (), _: &Answer, _: &mut User<'_, ()>) -> Step {
        Step::CloseSnapshot
    }

    fn judge(&mut self, _: Evidence<'_>) -> Verdict {
        Ok(())
    }
}
