//! Compares definitions and AUTO_INCREMENT counters.
//!
//! Servers print one definition in different words, so both sides' SHOW CREATE are compared in [canonical](Canonical) form. That form
//! comes from the parser that has also read the copy, so each server's own account of its columns is compared too.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use twofold_binlog::object::{Kind, Object};
use twofold_client_driver::handle::Handle;
use twofold_expr::collation;
use twofold_sql_accounts::name::TableName;

use super::{Verified, Writer};
use crate::{
    Result,
    inbound::{
        canonical::{Canonical, Draft},
        definition_line::Line,
        events,
        inventory::{self, Server, SourceColumn, SourceTable},
        objects::{self, Definition},
        source::Source,
    },
};

/// The characters of a quoted definition.
const QUOTED_CHARS: usize = 160;

pub(super) struct Sides<'a> {
    pub source: &'a mut Source,
    pub session: Server<'a>,
    pub databases: &'a [String],
    pub writer: Writer,
}

/// The part of a long line in which it first differs from another.
fn excerpt(Line { text: line, .. }: &Line, other: Option<&Line>) -> String {
    let common =
        other.map_or(0, |other| line.chars().zip(other.text.chars()).take_while(|(a, b)| a == b).count());
    let skipped = if common < QUOTED_CHARS / 2 { 0 } else { common - QUOTED_CHARS / 4 };
    let shown: String = line
        .chars()
        .skip(skipped)
        .take(QUOTED_CHARS)
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect();
    format!("{}{shown}", if skipped > 0 { "…" } else { "" })
}

/// What a server reports about a column, in words that all three use.
fn account_of(column: &SourceColumn) -> String {
    let collation =
        collation::by_name(&column.collation).map_or(&*column.collation, |known| collation::name(known));
    let data_type = column.data_type.replace("geometrycollection", "geomcollection");
    format!("{data_type} {collation}{}", if column.is_nullable { "" } else { " NOT NULL" })
}

impl Sides<'_> {
    pub async fn compare(
        mut self,
        handle: &Handle,
        tables: &[Vec<SourceTable>; 2],
        verified: &mut Verified,
    ) -> Result<()> {
        let bound = |definitions: Vec<Definition>| -> BTreeMap<Object, _> {
            let mut draft = Draft::new(handle.tables().newest());
            definitions
                .into_iter()
                .map(|definition| (definition.object.identity(), (draft.add(&definition), definition)))
                .collect()
        };
        let theirs = bound(objects::of(self.source, self.databases, |_| true).await?);
        let ours = bound(match self.writer {
            Writer::Source => {
                objects::of_cluster(&handle.tables().newest(), self.session, self.databases, |_| true).await?
            }
            Writer::Cluster => objects::of(self.session, self.databases, |_| true).await?,
        });
        let hidden = events::hidden_in(self.source, self.databases).await?;
        verified.warnings.extend(
            hidden
                .iter()
                .map(|name| format!("{name}: events were not compared, because the user lacks EVENT")),
        );
        for object in theirs.keys().chain(ours.keys()).collect::<BTreeSet<_>>() {
            let (name, kind) = (object.plain_name(), |definition: &Definition| {
                definition.object.kind.keyword().to_lowercase()
            });
            let mut report = |is_certain: bool, text: String| {
                let lines = if is_certain { &mut verified.wrong_definitions } else { &mut verified.warnings };
                lines.push(format!("{name}: {text}"));
            };
            match (theirs.get(object), ours.get(object)) {
                _ if object.kind == Kind::Event && hidden.contains(&object.name.database) => {}
                // The comparison of rows has reported a missing table.
                (Some((_, only)), None) | (None, Some((_, only))) if only.object.kind == Kind::Table => {}
                (Some((bound, only)), None) => {
                    let is_certain = bound.is_ok() || self.writer == Writer::Source;
                    report(is_certain, format!("the {} exists only at the source", kind(only)))
                }
                (None, Some((_, only))) => report(true, format!("the {} exists only here", kind(only))),
                (Some((Ok(theirs), definition)), Some((Ok(ours), _))) => {
                    self.report_lines(definition.object.kind, theirs, ours, &mut report);
                    if theirs == ours && object.kind == Kind::Table {
                        self.report_columns(object, tables, &mut report);
                    }
                }
                (Some((Err(_), theirs)), Some((_, ours))) if theirs.has_words_of(ours) => {}
                (Some((Err(problem), definition)), _) | (_, Some((Err(problem), definition))) => {
                    // A view does not bind here if it calls a stored function.
                    let is_table = definition.object.kind == Kind::Table
                        && definition.statement.is_ok()
                        && self.writer == Writer::Source;
                    report(
                        is_table,
                        format!("the definitions of the {} cannot be matched: {problem}", kind(definition)),
                    );
                }
                (None, None) => {}
            }
        }
        let is_partitioned = |name: &TableName| {
            theirs.get(&Object::table(name)).is_some_and(|(_, definition)| definition.is_partitioned())
        };
        self.compare_counters(is_partitioned, verified).await
    }

    fn report_lines(
        &self,
        kind: Kind,
        theirs: &Canonical,
        ours: &Canonical,
        report: &mut impl FnMut(bool, String),
    ) {
        let is_mariadb = self.source.is_mariadb;
        let is_certain = |lines: &[&Line]| match kind {
            _ if self.writer == Writer::Source => true,
            // The old server stores its own version of a view's query and of a routine's types.
            Kind::View | Kind::Function => false,
            _ if is_mariadb && matches!(lines, [theirs, ours] if theirs.only_adds_default_to(ours)) => false,
            _ => !lines.iter().any(|line| line.is_rewritten(is_mariadb)),
        };
        let (only_theirs, mut only_ours): (Vec<_>, Vec<_>) =
            (theirs.missing_in(ours).collect(), ours.missing_in(theirs).collect());
        for line in &only_theirs {
            match only_ours.iter().position(|own| own.is_version_of(line)).map(|at| only_ours.remove(at)) {
                Some(own) => {
                    let text = format!(
                        "the source has {} where this cluster has {}",
                        excerpt(line, Some(own)),
                        excerpt(own, Some(line))
                    );
                    report(is_certain(&[line, own]), text);
                }
                None => report(is_certain(&[line]), format!("only the source has {}", excerpt(line, None))),
            }
        }
        for line in only_ours {
            report(is_certain(&[line]), format!("only this cluster has {}", excerpt(line, None)));
        }
    }

    fn report_columns(
        &self,
        table: &Object,
        tables: &[Vec<SourceTable>; 2],
        report: &mut impl FnMut(bool, String),
    ) {
        let [theirs, ours] = tables.each_ref().map(|all| all.iter().find(|found| found.name == table.name));
        let columns =
            theirs.iter().zip(ours).flat_map(|(theirs, ours)| theirs.columns.iter().zip(&ours.columns));
        for (theirs, ours) in columns.filter(|(theirs, ours)| account_of(theirs) != account_of(ours)) {
            report(
                true,
                format!(
                    "column {} is {} at the source and {} here",
                    theirs.name,
                    account_of(theirs),
                    account_of(ours)
                ),
            );
        }
    }

    /// The follower's counter can be behind, because a rollback uses up values. It is read first, so it cannot be ahead,
    /// unless the source has computed that of a partitioned table from its rows again.
    async fn compare_counters(
        &mut self,
        is_partitioned: impl Fn(&TableName) -> bool,
        verified: &mut Verified,
    ) -> Result<()> {
        let (follower, writer): (Server<'_>, Server<'_>) = match self.writer {
            Writer::Source => (self.session, self.source),
            Writer::Cluster => (self.source, self.session),
        };
        let (followed, written) = (
            inventory::counters(follower, self.databases).await?,
            inventory::counters(writer, self.databases).await?,
        );
        for (name, (own, next)) in
            followed.iter().filter_map(|(name, own)| Some((name, (*own, *written.get(name)?))))
        {
            let (at_source, here, remedy) = match self.writer {
                Writer::Source => (next, own, "the cutover will raise it here"),
                Writer::Cluster => (own, next, "raise it there before you go back"),
            };
            let text = format!("{name}: AUTO_INCREMENT is {at_source} at the source and {here} here");
            match own.cmp(&next) {
                Ordering::Less => verified.warnings.push(format!("{text}; {remedy}")),
                Ordering::Greater if self.writer == Writer::Source && !is_partitioned(name) => {
                    verified.wrong_definitions.push(text)
                }
                _ => {}
            }
        }
        Ok(())
    }
}
