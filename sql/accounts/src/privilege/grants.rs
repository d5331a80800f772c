//! Looks up and changes the privileges of an account.

use std::collections::BTreeSet;

use twofold_expr::expression::pattern::matches_pattern;
use twofold_proto::row::collation::Collation;

use super::{Level, Object, Privilege, Privileges};
use crate::{
    account::{Account, Grants},
    name::quoted,
};

fn matches(database: &str, pattern: &str) -> bool {
    matches_pattern(database, pattern, Some('\\'), Collation::Binary) == Some(true)
}

/// The literal text before a pattern's first wildcard, and the rest of the pattern.
fn split_pattern(pattern: &str) -> (String, &str) {
    let (mut literal, mut chars) = (String::new(), pattern.char_indices());
    while let Some((at, next)) = chars.next() {
        match next {
            '%' | '_' => return (literal, &pattern[at..]),
            '\\' => literal.push(chars.next().map_or(next, |(_, escaped)| escaped)),
            _ => literal.push(next),
        }
    }
    (literal, "")
}

/// Ranks patterns as MySQL does: an exact name first, then by the length of the literal prefix, and `%` last.
fn specificity(pattern: &str) -> usize {
    match split_pattern(pattern) {
        (_, "") => usize::MAX,
        _ if pattern == "%" => 0,
        (literal, _) => 1 + literal.chars().count(),
    }
}

impl Grants {
    /// The privileges on `*.*`.
    ///
    /// GRANT OPTION counts only beside another global privilege. Release 0.1.0 gave it no effect on database grants.
    pub fn global(&self) -> Privileges {
        let held = if self.all { Privileges::GLOBAL } else { self.partial.get(Level::Global, "", "") };
        held | Privileges::GRANT_OPTION.when(self.grant_option && !held.is_empty())
    }

    /// Whether the account has a privilege on `*.*`.
    pub fn has(&self, privilege: Privilege) -> bool {
        self.global().contains(privilege)
    }

    /// The database patterns with their privileges. A pattern can occur twice.
    fn patterns(&self) -> impl Iterator<Item = (&str, Privileges)> {
        let full = self.databases.iter().map(|pattern| (pattern.as_str(), Privileges::DATABASE));
        let partial = self.partial.starting_at(Level::Database, "");
        full.chain(partial.map(|(object, privileges)| (object.database.as_str(), *privileges)))
    }

    /// The privileges that apply to a database. As in MySQL, only the most specific matching pattern counts.
    pub fn on_database(&self, database: &str) -> Privileges {
        let global = self.global();
        if self.all && self.partial.is_empty() {
            return global;
        }
        let matching = || self.patterns().filter(|(pattern, _)| matches(database, pattern));
        let mut found = matching();
        let Some((_, first)) = found.next() else { return global };
        if found.all(|(_, other)| other == first) {
            return global | first;
        }
        let best = matching().map(|(pattern, _)| specificity(pattern)).max();
        let winners = matching().filter(|(pattern, _)| Some(specificity(pattern)) == best);
        winners.fold(global, |held, (_, privileges)| held | privileges)
    }

    /// The privileges that apply to a table or a view.
    pub fn on_table(&self, database: &str, table: &str) -> Privileges {
        self.on_database(database) | self.partial.get(Level::Table, database, table)
    }

    /// The privileges on a table that do not come from ALL on its database.
    pub fn named_on_table(&self, database: &str, table: &str) -> Privileges {
        let is_full = self.databases.iter().any(|pattern| matches(database, pattern));
        let inherited = if is_full { self.global() } else { self.on_database(database) };
        inherited | self.partial.get(Level::Table, database, table)
    }

    /// The privileges that apply to a function or a procedure.
    pub fn on_routine(&self, is_function: bool, database: &str, name: &str) -> Privileges {
        let level = if is_function { Level::Function } else { Level::Procedure };
        self.on_database(database) | self.partial.get(level, database, &name.to_lowercase())
    }

    /// The privileges that apply to everything that `object` stands for.
    pub fn on(&self, object: &Object) -> Privileges {
        let Object { level, database, name } = object;
        match level {
            Level::Global => self.global(),
            Level::Table => self.on_table(database, name),
            Level::Procedure | Level::Function => self.on_routine(*level == Level::Function, database, name),
            Level::Database => match split_pattern(database) {
                (name, "") => self.on_database(&name),
                (literal, _) => {
                    let covers = |pattern: &str| {
                        let (prefix, rest) = split_pattern(pattern);
                        pattern == database || rest == "%" && literal.starts_with(&prefix)
                    };
                    let covering = self.patterns().filter(|(pattern, _)| covers(pattern));
                    covering.fold(self.global(), |held, (_, privileges)| held | privileges)
                }
            },
        }
    }

    /// Whether the account has a privilege on this database or on an object in it.
    pub fn allow(&self, database: &str) -> bool {
        let has_object = |level| {
            self.partial
                .starting_at(level, database)
                .next()
                .is_some_and(|(first, _)| first.database == database)
        };
        self.on_database(database).intersects(Privileges::DATABASE)
            || [Level::Table, Level::Procedure, Level::Function].into_iter().any(has_object)
            || self.list_columns().iter().any(|(column, _)| column.database == database)
    }

    /// Whether listings include this table or view.
    pub fn shows_table(&self, database: &str, table: &str) -> bool {
        (self.on_table(database, table) | self.on_some_column(database, table)).intersects(Privileges::TABLE)
    }

    /// The privileges that were granted on exactly this object.
    pub fn granted(&self, object: &Object) -> Privileges {
        let full = match object.level {
            Level::Global => {
                Privileges::GLOBAL.when(self.all) | Privileges::GRANT_OPTION.when(self.grant_option)
            }
            Level::Database => Privileges::DATABASE.when(self.databases.contains(&object.database)),
            _ => Privileges::NONE,
        };
        full | self.partial.get(object.level, &object.database, &object.name)
    }

    /// Replaces the privileges granted on an object.
    pub fn set(&mut self, object: &Object, privileges: Privileges) {
        let is_full = privileges.contains(object.level.all());
        let mut rest = privileges;
        match object.level {
            Level::Global => {
                (self.all, self.grant_option) = (is_full, privileges.contains(Privilege::GrantOption));
                rest = (privileges - Privileges::GRANT_OPTION).when(!is_full);
            }
            Level::Database if is_full => {
                self.databases.insert(object.database.clone());
                rest = privileges - Privileges::DATABASE;
            }
            Level::Database => drop(self.databases.remove(&object.database)),
            _ => {}
        }
        self.partial.set(object, rest);
    }

    /// These grants together with those of another account.
    #[must_use]
    pub fn with(mut self, other: &Grants) -> Grants {
        for (object, privileges) in other.list() {
            self.set(&object, self.granted(&object) | privileges);
        }
        for (column, privileges) in other.list_columns() {
            self.set_column(column, self.granted_on_column(column) | *privileges);
        }
        self
    }

    /// Every object with a grant, in the order of SHOW GRANTS. `*.*` always comes first.
    pub fn list(&self) -> impl Iterator<Item = (Object, Privileges)> {
        let mut objects = BTreeSet::from([Object::GLOBAL]);
        objects.extend(self.databases.iter().map(|pattern| Object::database(pattern)));
        objects.extend(self.partial.entries().iter().map(|(object, _)| object.clone()));
        objects.into_iter().map(|object| (object.clone(), self.granted(&object)))
    }

    /// Like [`Grants::list`], and includes the tables that have grants only on columns.
    pub fn list_with_parents(&self) -> impl Iterator<Item = (Object, Privileges)> {
        let parents = self.list_columns().iter().map(|(column, _)| column.parent());
        let objects: BTreeSet<Object> = self.list().map(|(object, _)| object).chain(parents).collect();
        objects.into_iter().map(|object| (object.clone(), self.granted(&object)))
    }

    /// Whether these grants may allow something that `later` does not.
    pub fn exceeds(&self, later: &Grants) -> bool {
        let loses = |before: Privileges, after: Privileges| {
            !(after | later.global()).contains(before - Privileges::GRANT_OPTION)
        };
        // A more specific pattern overrides an older one.
        let is_narrowed = |(pattern, _): (&str, Privileges)| {
            let database = pattern.replace('\\', "");
            loses(self.on_database(&database), later.on_database(&database))
        };
        self != later
            && (self.list().any(|(object, before)| loses(before, later.granted(&object)))
                || self
                    .list_columns()
                    .iter()
                    .any(|(column, before)| loses(*before, later.granted_on_column(column)))
                || later.patterns().any(is_narrowed))
    }

    /// The rows of SHOW GRANTS.
    pub fn told(&self, account: &Account) -> Vec<String> {
        let to = format!("TO {}@{}", quoted(&account.user), quoted(&account.host));
        let line = |(object, privileges): (Object, Privileges)| {
            let option = if privileges.contains(Privilege::GrantOption) { " WITH GRANT OPTION" } else { "" };
            let names = match privileges - Privileges::GRANT_OPTION {
                own if object.level == Level::Table
                    && self.columns(&object.database, &object.name).next().is_some() =>
                {
                    self.listed_with_columns(&object, own)
                }
                Privileges::NONE => "USAGE".to_owned(),
                all if all == object.level.all() && object.level <= Level::Table => {
                    "ALL PRIVILEGES".to_owned()
                }
                some => some.to_string(),
            };
            format!("GRANT {names} ON {object} {to}{option}")
        };
        self.list_with_parents().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::PartialGrants, Privilege::*, *};

    fn table(database: &str, name: &str) -> Object {
        Object { level: Level::Table, database: database.into(), name: name.into() }
    }

    fn grants(list: &[(Object, Privileges)]) -> Grants {
        let mut grants = Grants::default();
        list.iter().for_each(|(object, privileges)| grants.set(object, *privileges));
        grants
    }

    #[test]
    fn only_full_grants_use_the_columns_of_older_releases() {
        let mut grants =
            grants(&[(Object::database("a"), Privileges::DATABASE), (table("b", "t"), Select | Drop)]);
        assert_eq!(grants.partial.stored(), r#"[[2,"b","t",33]]"#);
        assert_eq!(grants.databases, BTreeSet::from(["a".to_owned()]));
        grants.set(&Object::database("a"), Privileges::DATABASE - Drop.into());
        grants.set(&Object::GLOBAL, Privileges::GLOBAL - File.into());
        assert!(!grants.all && grants.databases.is_empty());
        let read = PartialGrants::from_stored(grants.partial.stored());
        assert_eq!(read.entries(), grants.partial.entries());
        assert!(PartialGrants::from_stored("[[2,").is_empty());
    }

    #[test]
    fn the_most_specific_pattern_applies() {
        let wide = grants(&[(Object::database("s%"), Privileges::DATABASE)]);
        let mut narrowed = wide.clone();
        narrowed.set(&Object::database("shop"), Select.into());
        assert_eq!(narrowed.on_database("shop"), Select.into());
        assert_eq!(narrowed.on_database("shed"), Privileges::DATABASE);
        assert!(wide.exceeds(&narrowed));
        assert!(!wide.exceeds(&Grants::everything()) && !Grants::default().exceeds(&wide));
    }

    #[test]
    fn a_pattern_is_granted_only_by_a_holder_of_all_that_it_matches() {
        let held =
            grants(&[(Object::database("a_c"), Select.into()), (Object::database("x%"), Insert.into())]);
        let on = |pattern| held.on(&Object::database(pattern));
        assert_eq!([on("a_c"), on(r"a\_c"), on("abc")], [Select.into(); 3]);
        assert_eq!([on("a%c"), on("%"), on("xy_")], [Privileges::NONE, Privileges::NONE, Insert.into()]);
    }

    #[test]
    fn a_global_grant_option_alone_has_no_effect() {
        let held =
            grants(&[(Object::GLOBAL, GrantOption.into()), (Object::database("a"), Privileges::DATABASE)]);
        assert_eq!(held.on_database("a"), Privileges::DATABASE);
    }
}
