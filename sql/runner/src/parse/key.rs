//! The definitions of keys, indexes and constraints.
//!
//! Some clauses of other dialects are accepted without an effect: INCLUDE, NULLS DISTINCT, NO INHERIT, operator classes, and
//! DEFERRABLE on keys.

use sqlparser::{
    ast::{
        self, ConstraintReferenceMatchKind, Expr, Ident, IndexOption, IndexType, KeyOrIndexDisplay,
        NullsDistinctOption, ReferentialAction, Spanned, TableConstraint,
    },
    tokenizer::Location,
};
use twofold_expr::error::SqlError;
use twofold_proto::{global_index, search::Method};

use super::{MysqlClauses, Parse, Parser, call::call, lexer::Kind};

const ACTIONS: [(&str, ReferentialAction); 5] = [
    ("RESTRICT", ReferentialAction::Restrict),
    ("CASCADE", ReferentialAction::Cascade),
    ("SET NULL", ReferentialAction::SetNull),
    ("NO ACTION", ReferentialAction::NoAction),
    ("SET DEFAULT", ReferentialAction::SetDefault),
];

const ENFORCEMENTS: [(&str, bool); 2] = [("ENFORCED", true), ("NOT ENFORCED", false)];

/// A primary key without a name, columns or options.
pub(super) fn primary_key() -> ast::PrimaryKeyConstraint {
    ast::PrimaryKeyConstraint {
        name: None,
        index_name: None,
        index_type: None,
        columns: Vec::new(),
        include: Vec::new(),
        index_options: Vec::new(),
        characteristics: None,
    }
}

/// A unique key without a name, columns or options.
pub(super) fn unique_key() -> ast::UniqueConstraint {
    ast::UniqueConstraint {
        name: None,
        index_name: None,
        index_type_display: KeyOrIndexDisplay::None,
        index_type: None,
        columns: Vec::new(),
        include: Vec::new(),
        index_options: Vec::new(),
        characteristics: None,
        nulls_distinct: NullsDistinctOption::None,
    }
}

/// A property of a key that the syntax tree has no place for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyOption {
    Invisible,
    /// FULLTEXT, SPATIAL or VECTOR, with its parser or distance.
    Search(Method),
}

fn position(parts: &[ast::IndexColumn]) -> Location {
    parts.first().map_or(Location::empty(), |part| part.column.expr.span().start)
}

impl MysqlClauses {
    pub(super) fn add_key_option(&mut self, parts: &[ast::IndexColumn], option: KeyOption) {
        self.key_options.push((position(parts), option));
    }

    /// The options of the key with these parts.
    pub(crate) fn options_of_key(&self, parts: &[ast::IndexColumn]) -> impl Iterator<Item = KeyOption> {
        let own = position(parts);
        self.key_options.iter().filter(move |(at, _)| *at == own).map(|(_, option)| *option)
    }
}

impl Parser<'_> {
    /// A key, index or constraint of a table, if one comes next.
    pub(super) fn table_constraint(&mut self) -> Parse<Option<TableConstraint>> {
        if let Some(index) = self.search_index()? {
            return Ok(Some(index));
        }
        if let Some(display_as_key) = self.choose(&[("KEY", true), ("INDEX", false)]) {
            let (name, index_type, columns) = (self.index_name()?, self.index_method()?, self.key_parts()?);
            let index_options = self.index_options(&columns)?;
            return Ok(Some(
                ast::IndexConstraint { display_as_key, name, index_type, columns, index_options }.into(),
            ));
        }
        let is_constraint = self.is("CONSTRAINT");
        let name = self.constraint_name()?;
        Ok(Some(match self.take_one(&["PRIMARY KEY", "UNIQUE", "FOREIGN KEY", "CHECK"]) {
            Some("PRIMARY KEY") => TableConstraint::PrimaryKey(self.primary_key(name)?),
            Some("UNIQUE") => TableConstraint::Unique(self.unique(name)?),
            Some("FOREIGN KEY") => {
                let (index_name, columns) =
                    (self.index_name()?, self.parenthesized_list(Self::referencing_column)?);
                TableConstraint::ForeignKey(self.references(name, index_name, columns)?)
            }
            Some(_) => TableConstraint::Check(self.check(name)?),
            None if is_constraint => return Err(self.wanted("PRIMARY KEY, UNIQUE, FOREIGN KEY or CHECK")),
            None => return Ok(None),
        }))
    }

    /// `[CONSTRAINT [name]]`
    pub(super) fn constraint_name(&mut self) -> Parse<Option<Ident>> {
        let is_named = self.take("CONSTRAINT") && !self.is_any(&["CHECK", "PRIMARY", "UNIQUE", "FOREIGN"]);
        is_named.then(|| self.ident()).transpose()
    }

    fn primary_key(&mut self, name: Option<Ident>) -> Parse<ast::PrimaryKeyConstraint> {
        let (index_name, index_type, columns) = (self.index_name()?, self.index_method()?, self.key_parts()?);
        Ok(ast::PrimaryKeyConstraint {
            name,
            index_name,
            index_type,
            include: self.after("INCLUDE", Self::optional_names)?.unwrap_or_default(),
            index_options: self.index_options(&columns)?,
            characteristics: self.key_characteristics(),
            columns,
        })
    }

    fn unique(&mut self, name: Option<Ident>) -> Parse<ast::UniqueConstraint> {
        let display = self.choose(&[("KEY", KeyOrIndexDisplay::Key), ("INDEX", KeyOrIndexDisplay::Index)]);
        let nulls = self.choose(&[
            ("NULLS DISTINCT", NullsDistinctOption::Distinct),
            ("NULLS NOT DISTINCT", NullsDistinctOption::NotDistinct),
        ]);
        let (index_name, index_type, columns) = (self.index_name()?, self.index_method()?, self.key_parts()?);
        Ok(ast::UniqueConstraint {
            name,
            index_type_display: display.unwrap_or(KeyOrIndexDisplay::None),
            nulls_distinct: nulls.unwrap_or(NullsDistinctOption::None),
            index_name,
            index_type,
            include: self.after("INCLUDE", Self::optional_names)?.unwrap_or_default(),
            index_options: self.index_options(&columns)?,
            characteristics: self.key_characteristics(),
            columns,
        })
    }

    pub(super) fn index_name(&mut self) -> Parse<Option<Ident>> {
        (!self.is_any(&["(", "USING"])).then(|| self.ident()).transpose()
    }

    /// `[{USING | TYPE} method]`
    pub(super) fn index_method(&mut self) -> Parse<Option<IndexType>> {
        if !self.take_any(&["USING", "TYPE"]) {
            return Ok(None);
        }
        match self.choose(&[("BTREE", IndexType::BTree), ("HASH", IndexType::Hash)]) {
            None => Ok(Some(IndexType::Custom(self.ident()?))),
            known => Ok(known),
        }
    }

    /// `({column [(length)] | (expression)} [ASC | DESC], …)`. The tree has a column with a length as a call.
    pub(super) fn key_parts(&mut self) -> Parse<Vec<ast::IndexColumn>> {
        self.parenthesized_list(|parser| {
            let expr = if parser.is("(") {
                match parser.expr()? {
                    query @ Expr::Subquery(_) => Expr::Nested(Box::new(query)),
                    other => other,
                }
            } else if parser.is_name() {
                let name = parser.ident()?;
                match parser.is("(") {
                    true => call(name, vec![Expr::Value(parser.parenthesized(Self::literal)?)]),
                    false => Expr::Identifier(name),
                }
            } else {
                return Err(parser.wanted("a column, or an expression in parentheses"));
            };
            let has_class = parser.kind == Kind::Word && !parser.is_any(&["ASC", "DESC", "NULLS"]);
            let operator_class = has_class.then(|| parser.object_name()).transpose()?;
            let column = ast::OrderByExpr { expr, options: parser.direction(), with_fill: None };
            Ok(ast::IndexColumn { column, operator_class })
        })
    }

    /// The options of the key with these parts. KEY_BLOCK_SIZE only tunes InnoDB's pages, and VISIBLE is the default.
    pub(super) fn index_options(&mut self, parts: &[ast::IndexColumn]) -> Parse<Vec<IndexOption>> {
        let mut options = Vec::new();
        loop {
            self.refuse_named("index option ", &["ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"])?;
            if let Some(method) = self.index_method()? {
                options.push(IndexOption::Using(method));
            } else if self.take("INVISIBLE") {
                self.parsed.mysql.add_key_option(parts, KeyOption::Invisible);
            } else if self.take("GLOBAL") {
                options.push(IndexOption::Using(IndexType::Custom(global_index::METHOD.into())));
            } else if self.take("COMMENT") {
                options.push(IndexOption::Comment(self.name_or_string()?));
            } else if self.take("KEY_BLOCK_SIZE") {
                self.take("=");
                self.literal()?;
            } else if !self.take("VISIBLE") {
                return Ok(options);
            }
        }
    }

    pub(super) fn key_characteristics(&mut self) -> Option<ast::ConstraintCharacteristics> {
        use ast::DeferrableInitial::{Deferred, Immediate};
        let mut all = ast::ConstraintCharacteristics::default();
        loop {
            if let Some(deferrable) = self.choose(&[("DEFERRABLE", true), ("NOT DEFERRABLE", false)]) {
                all.deferrable = Some(deferrable);
            } else if let Some(initially) =
                self.choose(&[("INITIALLY DEFERRED", Deferred), ("INITIALLY IMMEDIATE", Immediate)])
            {
                all.initially = Some(initially);
            } else if let Some(enforced) = self.choose(&ENFORCEMENTS) {
                all.enforced = Some(enforced);
            } else {
                return Some(all).filter(|all| *all != ast::ConstraintCharacteristics::default());
            }
        }
    }

    /// `(condition) [[NOT] ENFORCED]`
    pub(super) fn check(&mut self, name: Option<Ident>) -> Parse<ast::CheckConstraint> {
        let (expr, no_inherit) = (self.parenthesized(Self::boxed_expr)?, self.take("NO INHERIT"));
        Ok(ast::CheckConstraint { name, expr, no_inherit, enforced: self.choose(&ENFORCEMENTS) })
    }

    fn referencing_column(&mut self) -> Parse<Ident> {
        let name = self.ident()?;
        self.take("ASC");
        match self.is_any(&["(", "DESC"]) {
            true => Err(SqlError::not_supported("a prefix or DESC in a foreign key")),
            false => Ok(name),
        }
    }

    /// `REFERENCES table [(column, …)] [MATCH kind] [ON DELETE action] [ON UPDATE action]`
    pub(super) fn references(
        &mut self,
        name: Option<Ident>,
        index_name: Option<Ident>,
        columns: Vec<Ident>,
    ) -> Parse<ast::ForeignKeyConstraint> {
        use ConstraintReferenceMatchKind::{Full, Partial, Simple};
        self.expect("REFERENCES")?;
        let (foreign_table, referred_columns) = (self.object_name()?, self.optional_names()?);
        let (mut match_kind, mut on_delete, mut on_update) = (None, None, None);
        loop {
            if match_kind.is_none() && self.take("MATCH") {
                match_kind =
                    Some(self.expect_choice(&[("FULL", Full), ("PARTIAL", Partial), ("SIMPLE", Simple)])?);
            } else if on_delete.is_none() && self.take("ON DELETE") {
                on_delete = Some(self.expect_choice(&ACTIONS)?);
            } else if on_update.is_none() && self.take("ON UPDATE") {
                on_update = Some(self.expect_choice(&ACTIONS)?);
            } else {
                break;
            }
        }
        Ok(ast::ForeignKeyConstraint {
            name,
            index_name,
            columns,
            foreign_table,
            referred_columns,
            on_delete,
            on_update,
            match_kind,
            characteristics: self.key_characteristics(),
        })
    }
}
