//! Finds the definitions that would not load, that a link could not follow, or that would not work.

use std::{collections::BTreeMap, sync::Arc};

use twofold_binlog::object::Kind;
use twofold_cluster_client::tables::Tables;
use twofold_proto::catalog::schema::Schema;
use twofold_sql_accounts::name::quoted;

use super::{Findings, Level, Subject};
use crate::{
    Result,
    inbound::{Console, accounts, canonical::Draft, objects::Definition, source::Source},
};

/// The tables that would be created, by catalog name.
pub(in crate::inbound) type Schemas = BTreeMap<String, Arc<Schema>>;

pub(super) fn check(
    definitions: &[Definition],
    tables: Arc<Tables>,
    is_mariadb: bool,
    subject: &Subject<'_>,
    findings: &mut Findings,
) -> Schemas {
    for definition in definitions.iter().filter(|definition| !definition.other_modes.is_empty()) {
        let text = format!(
            "{} was created under sql_mode {}, which Twofold lacks",
            definition.object, definition.other_modes
        );
        findings.add_unsupported(subject, text);
    }
    for definition in definitions.iter().filter(|definition| definition.object.kind == Kind::Table) {
        let words = definition.words(is_mariadb);
        let lists = words.split(|word| word.is("ENUM") || word.is("SET")).skip(1);
        let lists = lists.filter(|rest| rest.first().is_some_and(|word| word.is("(")));
        if lists
            .flat_map(|rest| rest.iter().take_while(|word| !word.is(")")))
            .any(|word| word.text.contains('?'))
        {
            let text = format!(
                "an ENUM or SET of {} would get a question mark, which the source also prints for an emoji",
                definition.object
            );
            findings.add_unsupported(subject, text);
        }
    }
    let (mut draft, mut left) = (Draft::new(tables), definitions.iter().collect::<Vec<_>>());
    // Stored functions are unknown here, so the views that depend on them cannot be checked.
    let functions = definitions.iter().filter(|definition| definition.object.kind == Kind::Function);
    let mut unbound: Vec<String> = functions.map(|function| quoted(&function.object.name.table)).collect();
    // A view can precede the views that it reads.
    loop {
        let mut failed = Vec::new();
        for &definition in &left {
            let (object, text) = (&definition.object, definition.statement.as_deref().unwrap_or_default());
            match draft.add(definition) {
                Ok(canonical) => {
                    if let Some(obstacle) =
                        canonical.obstacle(definition, subject.scope, is_mariadb).filter(|_| subject.follows)
                    {
                        findings.add(Level::Problem, format!("{object} cannot be followed: {obstacle}"));
                    }
                }
                Err(_) if object.kind == Kind::View && unbound.iter().any(|name| text.contains(name)) => {
                    unbound.push(quoted(&object.name.table));
                }
                Err(problem) => failed.push((definition, problem)),
            }
        }
        if failed.len() == left.len() {
            for (Definition { object, .. }, problem) in failed {
                let text = format!("{object} would not load: {problem}");
                match object.kind {
                    Kind::View | Kind::Event => findings.add_unsupported(subject, text),
                    _ => findings.add(Level::Problem, text),
                }
            }
            return draft.tables;
        }
        left = failed.into_iter().map(|(definition, _)| definition).collect();
    }
}

/// Warns about the objects that cannot run because their definers will not exist. `has_accounts` is whether accounts are copied.
pub(in crate::inbound) async fn definers(
    console: &dyn Console,
    source: &mut Source,
    definitions: &[Definition],
    has_accounts: bool,
    findings: &mut Findings,
) -> Result<()> {
    let mut defined: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for (definition, (user, host)) in
        definitions.iter().filter_map(|definition| Some((definition, definition.definer()?)))
    {
        defined.entry(vec![user, host]).or_default().push(definition.object.to_string());
    }
    if defined.is_empty() {
        return Ok(());
    }
    let ours = accounts::existing(&mut *crate::inbound::open(console).await?).await?;
    let theirs = match source.rows("SELECT user, host FROM mysql.user").await {
        Err(error) if error.is_denied() => None,
        other => Some(other?),
    };
    for (account, objects) in
        defined.iter().filter(|(account, _)| !ours.contains(&accounts::name_in(account)))
    {
        let remedy = match theirs.as_ref().map(|theirs| theirs.contains(account)) {
            Some(false) => "it does not exist at the source either",
            Some(true) if account[0] != "root" && has_accounts => continue,
            Some(true) if account[0] != "root" => "create it here, or import with --accounts",
            _ => "create it here",
        };
        let text = format!(
            "the definer '{}'@'{}' does not exist here, so {:.200} will fail with error 1449; {remedy}",
            account[0],
            account[1],
            objects.join(", ")
        );
        findings.add(Level::Warning, text);
    }
    Ok(())
}
