//! The definitions of keys, indexes and constraints.
//!
//! Some clauses of other dialects are accepted without an effect: INCLUDE, NULLS DISTINCT, NO INHERIT, operator classes, and
//! DEFERRABLE on keys.

use twofold_expr::error::SqlError;
use twofold_proto::catalog::{constraint::ReferentialAction, global_index};

use super::{
    Parse, Parser,
    ast::{Check, Constraint, Expr, ForeignKey, Indexed, Key, KeyKind, KeyPart},
    lexer::Kind,
};

const ACTIONS: [(&str, ReferentialAction); 5] = [
    ("RESTRICT", ReferentialAction::Restrict),
    ("CASCADE", ReferentialAction::Cascade),
    ("SET NULL", ReferentialAction::SetNull),
    ("NO ACTION", ReferentialAction::NoAction),
    ("SET DEFAULT", ReferentialAction::SetDefault),
];

const CHARACTERISTICS: [&str; 6] =
    ["DEFERRABLE", "NOT DEFERRABLE", "INITIALLY DEFERRED", "INITIALLY IMMEDIATE", "ENFORCED", "NOT ENFORCED"];

impl Key {
    /// A key without parts and options.
    pub(super) fn new(kind: KeyKind, name: Option<String>) -> Key {
        let (parts, comment) = (Vec::new(), String::new());
        Key { kind, name, parts, method: None, is_global: false, is_invisible: false, comment }
    }
}

impl Parser<'_> {
    /// A key, index or constraint of a table, if one comes next.
    pub(super) fn table_constraint(&mut self) -> Parse<Option<Constraint>> {
        // A column can be named `vector`.
        let is_column = self.is("VECTOR") && !self.advanced().is_any(&["INDEX", "KEY", "("]);
        let search = if is_column { None } else { self.search_kind() };
        if self.take_any(&["KEY", "INDEX"]) || search.is_some() {
            return self.key(search.map_or(KeyKind::Plain, KeyKind::Search), None).map(Some);
        }
        let is_constraint = self.is("CONSTRAINT");
        let name = self.constraint_name()?;
        Ok(Some(match self.take_one(&["PRIMARY KEY", "UNIQUE", "FOREIGN KEY", "CHECK"]) {
            Some("PRIMARY KEY") => self.key(KeyKind::Primary, None)?,
            Some("UNIQUE") => {
                self.take_any(&["KEY", "INDEX"]);
                self.take_any(&["NULLS DISTINCT", "NULLS NOT DISTINCT"]);
                self.key(KeyKind::Unique, name)?
            }
            Some("FOREIGN KEY") => {
                let (index_name, columns) =
                    (self.index_name()?, self.parenthesized_list(Self::referencing_column)?);
                Constraint::ForeignKey(self.references(name, index_name, columns)?)
            }
            Some(_) => Constraint::Check(self.check(name)?),
            None if is_constraint => return Err(self.wanted("PRIMARY KEY, UNIQUE, FOREIGN KEY or CHECK")),
            None => return Ok(None),
        }))
    }

    /// `[CONSTRAINT [name]]`
    pub(super) fn constraint_name(&mut self) -> Parse<Option<String>> {
        let is_named = self.take("CONSTRAINT") && !self.is_any(&["CHECK", "PRIMARY", "UNIQUE", "FOREIGN"]);
        is_named.then(|| self.name_or_string()).transpose()
    }

    /// `[name] [USING method] (parts) [options]`
    fn key(&mut self, kind: KeyKind, constraint: Option<String>) -> Parse<Constraint> {
        let mut key = Key::new(kind, self.index_name()?.or(constraint).filter(|_| kind != KeyKind::Primary));
        if !matches!(kind, KeyKind::Search(_)) {
            self.index_method(&mut key)?;
        }
        key.parts = self.key_parts()?;
        let is_unique = matches!(kind, KeyKind::Primary | KeyKind::Unique);
        if is_unique {
            self.after("INCLUDE", Self::optional_names)?;
        }
        self.index_options(&mut key)?;
        if is_unique {
            self.key_characteristics();
        }
        Ok(Constraint::Key(key))
    }

    fn index_name(&mut self) -> Parse<Option<String>> {
        (!self.is_any(&["(", "USING"])).then(|| self.name_or_string()).transpose()
    }

    /// `{USING | TYPE} method`. False if that does not come next.
    pub(super) fn index_method(&mut self, key: &mut Key) -> Parse<bool> {
        if !self.take_any(&["USING", "TYPE"]) {
            return Ok(false);
        }
        match self.name_or_string()? {
            name if name.eq_ignore_ascii_case(global_index::METHOD) => key.is_global = true,
            name => key.method = Some(name.to_uppercase()),
        }
        Ok(true)
    }

    /// `({column [(length)] | (expression)} [ASC | DESC], …)`
    pub(super) fn key_parts(&mut self) -> Parse<Vec<KeyPart>> {
        self.parenthesized_list(|parser| {
            let start = parser.scanner;
            let indexed = if parser.is_name() {
                let name = parser.name_or_string()?;
                let length = |parser: &mut Self| Ok(parser.integer::<u64>()?.try_into().unwrap_or(u32::MAX));
                Indexed::Column(name, parser.is("(").then(|| parser.parenthesized(length)).transpose()?)
            } else if parser.is("(")
                && let expr @ (Expr::Nested(_) | Expr::Subquery(_)) = parser.expr()?
            {
                Indexed::Expression(expr)
            } else {
                return Err(start.wanted("a column, or an expression in parentheses"));
            };
            if parser.kind == Kind::Word && !parser.is_any(&["ASC", "DESC", "NULLS"]) {
                parser.object_name()?;
            }
            let is_descending = parser.is_descending();
            parser.take_any(&["NULLS FIRST", "NULLS LAST"]);
            Ok(KeyPart { indexed, is_descending })
        })
    }

    /// The options after the parts of a key. KEY_BLOCK_SIZE only tunes InnoDB's pages, and VISIBLE is the default.
    pub(super) fn index_options(&mut self, key: &mut Key) -> Parse<()> {
        loop {
            self.refuse_named("index option ", &["ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"])?;
            if self.take("INVISIBLE") {
                key.is_invisible = true;
            } else if self.take("GLOBAL") {
                key.is_global = true;
            } else if self.take("COMMENT") {
                key.comment = self.name_or_string()?;
            } else if self.take("KEY_BLOCK_SIZE") {
                self.take("=");
                self.literal()?;
            } else if !(self.index_method(key)?
                || self.take("VISIBLE")
                || self.search_option(&mut key.kind)?)
            {
                return Ok(());
            }
        }
    }

    /// Passes DEFERRABLE and the like. False if there are none.
    pub(super) fn key_characteristics(&mut self) -> bool {
        std::iter::from_fn(|| self.take_one(&CHARACTERISTICS)).count() > 0
    }

    /// `(condition) [[NOT] ENFORCED]`
    pub(super) fn check(&mut self, name: Option<String>) -> Parse<Check> {
        let condition = self.parenthesized(Self::boxed_expr)?;
        self.take("NO INHERIT");
        Ok(Check { name, condition, is_enforced: self.take("ENFORCED") || !self.take("NOT ENFORCED") })
    }

    fn referencing_column(&mut self) -> Parse<String> {
        let name = self.name_or_string()?;
        self.take("ASC");
        match self.is_any(&["(", "DESC"]) {
            true => Err(SqlError::not_supported("a prefix or DESC in a foreign key")),
            false => Ok(name),
        }
    }

    /// `REFERENCES table [(column, …)] [MATCH kind] [ON DELETE action] [ON UPDATE action]`
    pub(super) fn references(
        &mut self,
        name: Option<String>,
        index_name: Option<String>,
        columns: Vec<String>,
    ) -> Parse<ForeignKey> {
        self.expect("REFERENCES")?;
        let (parent, parent_columns) = (self.object_name()?, self.optional_names()?);
        let (mut match_kind, mut on_delete, mut on_update) = (None, None, None);
        loop {
            if match_kind.is_none() && self.take("MATCH") {
                match_kind = Some(self.expect_one(&["FULL", "PARTIAL", "SIMPLE"])?);
            } else if on_delete.is_none() && self.take("ON DELETE") {
                on_delete = Some(self.expect_choice(&ACTIONS)?);
            } else if on_update.is_none() && self.take("ON UPDATE") {
                on_update = Some(self.expect_choice(&ACTIONS)?);
            } else {
                break;
            }
        }
        Ok(ForeignKey {
            name,
            index_name,
            columns,
            parent,
            parent_columns,
            on_delete: on_delete.unwrap_or(ReferentialAction::NoAction),
            on_update: on_update.unwrap_or(ReferentialAction::NoAction),
            has_characteristics: self.key_characteristics(),
        })
    }
}
