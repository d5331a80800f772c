//! Separates the views and stored programs of a database that is restored under another name from the original.
//!
//! It works on tokens, so that the rest of each text stays as its author wrote it.

use std::collections::{BTreeMap, BTreeSet};

use twofold_expr::sql_mode::SqlMode;
use twofold_proto::{
    catalog::{constraint::split_name, sql_view::SqlView, stored_program::StoredProgram},
    message::Catalog,
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_syntax::{Scanner, lexer::Kind};

use crate::system::table::SystemTable;

/// The keywords that the name of a table or routine follows.
const BEFORE_OBJECT: &[&str] =
    &["FROM", "JOIN", "STRAIGHT_JOIN", "INTO", "UPDATE", "TABLE", "TRUNCATE", "EXISTS", "CALL"];

/// Makes the texts name the database `new` instead of `old`, and disables the events. Removes the objects that could still reach
/// `old`, and the triggers that could reach any other database. `source` is the backup's catalog. Returns a warning for each
/// object that is removed or disabled.
pub fn relocate(
    source: &Catalog,
    [old, new]: [&str; 2],
    views: &mut Vec<SqlView>,
    programs: &mut Vec<StoredProgram>,
) -> Vec<String> {
    let (relocation, mut warnings) = (Relocation::new(source, old, new), Vec::new());
    // For each view and routine that a trigger must not use, the reason. For the others, the names in their texts.
    let (mut barred, mut uses) = (BTreeMap::new(), Vec::new());
    let mut adapt = |kind: &str, name: &str, text: &mut String, mode| {
        let id = (kind.to_owned(), name.to_lowercase());
        match relocation.rewrite(text, mode) {
            Ok(rewritten) => {
                *text = rewritten.text;
                match rewritten.other_database {
                    Some(other) => _ = barred.insert(id, format!("the database `{other}`")),
                    None => uses.push((id, rewritten.names)),
                }
                true
            }
            Err(cause) => {
                warnings.push(format!("{kind} `{name}` was left out, because {cause}"));
                barred.insert(id, format!("{kind} `{name}`"));
                false
            }
        }
    };
    views.retain_mut(|view| adapt("view", split_name(&view.name).1, &mut view.query, SqlMode::default()));
    programs.retain_mut(|program| {
        let kind = program.kind.keyword().to_lowercase();
        adapt(
            &kind,
            &program.name,
            &mut program.body,
            SqlMode::parse(&program.sql_mode, drop).unwrap_or_default(),
        )
    });
    while let Some((at, cause)) = uses.iter().enumerate().find_map(|(at, (_, names))| {
        let is_used =
            |(kind, name): &(String, String)| !matches!(&**kind, "trigger" | "event") && names.contains(name);
        barred.iter().find(|(id, _)| is_used(id)).map(|(_, cause)| (at, cause.clone()))
    }) {
        barred.insert(uses.swap_remove(at).0, cause);
    }
    programs.retain_mut(|program| {
        if program.schedule.as_mut().is_some_and(|schedule| std::mem::take(&mut schedule.is_enabled)) {
            warnings.push(format!("event `{}` is disabled in the copy", program.name));
        }
        let cause = program
            .activation
            .as_ref()
            .and_then(|_| barred.get(&("trigger".into(), program.name.to_lowercase())));
        warnings.extend(
            cause.map(|cause| format!("trigger `{}` was left out, because it uses {cause}", program.name)),
        );
        cause.is_none()
    });
    warnings
}

struct Relocation<'a> {
    old: &'a str,
    new: &'a str,
    /// The database and the lower-case name of each table, view and stored program.
    objects: BTreeSet<(&'a str, String)>,
    /// The names of all columns, in lower case.
    columns: BTreeSet<String>,
}

struct Rewritten {
    text: String,
    /// All names in the text, in lower case.
    names: BTreeSet<String>,
    /// A further database that the text names.
    other_database: Option<String>,
}

fn is_name(token: &Scanner<'_>) -> bool {
    matches!(token.kind, Kind::Word | Kind::Qualified | Kind::QuotedName)
}

impl<'a> Relocation<'a> {
    fn new(source: &'a Catalog, old: &'a str, new: &'a str) -> Relocation<'a> {
        let names =
            source.tables.iter().map(|table| &table.name).chain(source.views.iter().map(|view| &view.name));
        let programs = source.programs.iter().map(|program| (&*program.database, &*program.name));
        let objects = names.map(|name| split_name(name)).chain(programs);
        let columns = source.tables.iter().flat_map(|table| &table.columns).map(|column| &column.name);
        let columns = columns.chain(source.views.iter().flat_map(|view| &view.columns));
        Relocation {
            old,
            new,
            objects: objects.map(|(database, name)| (database, name.to_lowercase())).collect(),
            columns: columns.map(|name| name.to_lowercase()).chain(["*".into()]).collect(),
        }
    }

    /// Fails with the reason if the result could still use the old database.
    fn rewrite(&self, text: &str, mode: SqlMode) -> Result<Rewritten, String> {
        let old = self.old;
        let tokens: Vec<Scanner<'_>> = Scanner::new(text.as_bytes(), mode.into()).tokens().collect();
        let is = |at: usize, words: &[&str]| tokens.get(at).is_some_and(|token| token.is_any(words));
        let is_old = |at: usize| is_name(&tokens[at]) && tokens[at].value() == old;
        let is_qualifier =
            |at: usize| is(at + 1, &["."]) && !is(at.wrapping_sub(1), &["."]) && at + 2 < tokens.len();
        let follows_keyword_database = |at: usize| {
            let keyword = (0..at).rfind(|&before| !is(before, &["IF", "NOT", "EXISTS"]));
            keyword.is_some_and(|keyword| is(keyword, &["DATABASE", "SCHEMA"]))
        };
        let mentions_old = |token: &Scanner<'_>| {
            matches!(token.kind, Kind::String | Kind::NationalString) && has_word(&token.value(), old)
        };
        if tokens.iter().any(|token| token.is("PREPARE")) && tokens.iter().any(mentions_old) {
            return Err(format!("it prepares statements from text that names `{old}`"));
        }
        // Whether a table, an alias or a trigger's row can have the name of the database.
        let is_shadowed = (0..tokens.len())
            .any(|at| is_old(at) && !is_qualifier(at) && !follows_keyword_database(at))
            || ["new", "old"].contains(&&*old.to_lowercase());
        let (mut rewritten, mut copied) =
            (Rewritten { text: String::new(), names: BTreeSet::new(), other_database: None }, 0);
        for (at, token) in tokens.iter().enumerate().filter(|(_, token)| is_name(token)) {
            let name = token.value();
            rewritten.names.insert(name.to_lowercase());
            let is_database = if is_qualifier(at) {
                let second = tokens[at + 2].value();
                let is_object = self.objects.contains(&(&*name, second.to_lowercase()));
                if name != old {
                    rewritten.other_database = rewritten.other_database.or(is_object.then_some(name));
                    continue;
                }
                let is_column = self.columns.contains(&second.to_lowercase());
                match (is_object, is(at.wrapping_sub(1), BEFORE_OBJECT), is_column) {
                    (false, ..)
                        if SystemTable::named(&TableName { database: name, table: second.clone() })
                            .is_some() =>
                    {
                        false
                    }
                    _ if !is_shadowed || is(at + 3, &[".", "("]) => true,
                    (true, true, _) | (true, _, false) | (_, true, false) => true,
                    (false, false, true) => false,
                    _ => return Err(format!("`{old}.{second}` in it can mean a column or a table")),
                }
            } else {
                name == old && follows_keyword_database(at)
            };
            if is_database {
                rewritten.text.extend([&text[copied..token.start], &quoted(self.new)]);
                copied = token.end;
            }
        }
        rewritten.text.push_str(&text[copied..]);
        Ok(rewritten)
    }
}

fn has_word(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(word)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(text: &str) -> Option<String> {
        let relocation = Relocation {
            old: "shop",
            new: "copy",
            objects: ["shop", "orders", "items"].map(|name| ("shop", name.to_owned())).into(),
            columns: ["*", "id", "items"].map(String::from).into(),
        };
        relocation.rewrite(text, SqlMode::default()).ok().map(|rewritten| rewritten.text)
    }

    #[test]
    fn only_the_name_of_the_database_changes() {
        for text in [
            "DELETE FROM {} . orders WHERE {}.orders.id = {}.f('shop.x') -- shop.x",
            "INSERT {}.later SELECT workshop.id, @shop.x FROM workshop",
            "SELECT shop.id, shop.*, {}.shop.id FROM {}.shop, {}.orders JOIN {}.items",
            "DROP DATABASE IF EXISTS {}",
        ] {
            for old in ["shop", "`shop`"] {
                assert_eq!(rewritten(&text.replace("{}", old)), Some(text.replace("{}", "`copy`")));
            }
        }
    }

    #[test]
    fn unclear_texts_are_refused() {
        assert_eq!(rewritten("DELETE shop.items FROM shop, shop.items"), None);
        assert_eq!(rewritten("BEGIN SET @s = CONCAT('TRUNCATE shop.', t); PREPARE s FROM @s; END"), None);
        assert!(rewritten("PREPARE s FROM 'TRUNCATE workshop'").is_some());
    }
}
