//! ALTER TABLE and the other statements that change existing tables or databases, after their first words.

use twofold_expr::error::{SqlError, codes};

use super::{
    Parse, Parser, Syntax,
    ast::{self, Name},
    logical_partitions::PartitionChange,
    show::maintenance,
};

/// A statement that changes existing tables or databases.
#[derive(Clone, PartialEq, Debug)]
pub enum Alter {
    /// ALTER TABLE.
    Table(Name, Vec<Clause>),
    /// CREATE INDEX or DROP INDEX.
    Index(Name, Vec<Clause>),
    /// RENAME TABLE, with its old and new names.
    Rename(Vec<(Name, Name)>),
    /// ALTER DATABASE. Without a name, it means the default database.
    Database(Option<String>, Vec<ast::TableOption>),
    /// OPTIMIZE TABLE.
    Optimize(Vec<Name>),
}

/// One clause of ALTER TABLE.
#[derive(Clone, PartialEq, Debug)]
pub enum Clause {
    /// ADD COLUMN.
    AddColumn(Box<ast::ColumnDef>, Option<Position>),
    /// CHANGE or MODIFY of the column with this name.
    ChangeColumn(String, Box<ast::ColumnDef>, Option<Position>),
    /// RENAME COLUMN, with the old and the new name.
    RenameColumn(String, String),
    /// DROP COLUMN.
    DropColumn(String),
    /// ALTER COLUMN with SET DEFAULT, or with DROP DEFAULT.
    SetDefault(String, Option<Box<ast::ColumnDefault>>),
    /// ADD of an index, a key or a constraint.
    Add(Box<ast::Constraint>),
    /// DROP INDEX, or DROP PRIMARY KEY.
    DropIndex(String),
    /// RENAME INDEX, with the old and the new name.
    RenameIndex(String, String),
    /// ALTER INDEX, and whether the index becomes invisible.
    IndexVisibility(String, bool),
    /// ALTER COLUMN, and whether the column becomes invisible.
    ColumnVisibility(String, bool),
    /// PARTITION BY, or a clause that manages partitions.
    Partitions(Box<PartitionChange>),
    /// ORDER BY.
    OrderBy,
    /// DROP FOREIGN KEY, DROP CHECK or DROP CONSTRAINT.
    DropConstraint(ConstraintKind, String),
    /// ALTER CHECK or ALTER CONSTRAINT, and whether it is to be enforced.
    Enforce(ConstraintKind, String, bool),
    /// A table option.
    Option(ast::TableOption),
    /// CONVERT TO CHARACTER SET. Without a character set, it means that of the database.
    Convert {
        /// The character set.
        charset: Option<String>,
        /// The collation.
        collation: Option<String>,
    },
    /// RENAME TO.
    RenameTable(Name),
    /// FORCE.
    Force,
    /// REMOVE PARTITIONING.
    RemovePartitioning,
    /// DISABLE KEYS or ENABLE KEYS.
    Keys,
    /// ALGORITHM.
    Algorithm(Algorithm),
    /// LOCK.
    Lock(Lock),
}

/// Where a column is put.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Position {
    /// FIRST.
    First,
    /// AFTER this column.
    After(String),
}

/// The kind of constraint that a clause names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConstraintKind {
    /// FOREIGN KEY.
    ForeignKey,
    /// CHECK.
    Check,
    /// CONSTRAINT, which also finds unique and primary keys.
    Any,
}

/// The value of ALGORITHM.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Algorithm {
    /// DEFAULT.
    #[default]
    Default,
    /// INSTANT: no row may be read.
    Instant,
    /// INPLACE.
    Inplace,
    /// COPY: the table is rebuilt.
    Copy,
}

/// The value of LOCK.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Lock {
    /// DEFAULT.
    #[default]
    Default,
    /// NONE.
    None,
    /// SHARED or EXCLUSIVE.
    Writes,
}

impl Algorithm {
    fn from_name(name: &str) -> Result<Algorithm, SqlError> {
        match name.to_lowercase().as_str() {
            "default" => Ok(Algorithm::Default),
            "instant" => Ok(Algorithm::Instant),
            "inplace" => Ok(Algorithm::Inplace),
            "copy" => Ok(Algorithm::Copy),
            _ => Err(SqlError::new(codes::UNKNOWN_ALGORITHM, format!("Unknown ALGORITHM '{name}'"))),
        }
    }
}

impl Lock {
    fn from_name(name: &str) -> Result<Lock, SqlError> {
        match name.to_lowercase().as_str() {
            "default" => Ok(Lock::Default),
            "none" => Ok(Lock::None),
            "shared" | "exclusive" => Ok(Lock::Writes),
            _ => Err(SqlError::new(codes::UNKNOWN_LOCK, format!("Unknown LOCK type '{name}'"))),
        }
    }
}

/// Clauses that MySQL has and Twofold does not, by their first words.
const REFUSED: [&str; 6] =
    ["DISCARD", "IMPORT", "WITH VALIDATION", "WITHOUT VALIDATION", "SECONDARY_LOAD", "SECONDARY_UNLOAD"];

const CONSTRAINT_KINDS: [(&str, ConstraintKind); 3] = [
    ("CHECK", ConstraintKind::Check),
    ("CONSTRAINT", ConstraintKind::Any),
    ("FOREIGN KEY", ConstraintKind::ForeignKey),
];

fn syntax(alter: Alter) -> Syntax {
    Syntax::Alter(Box::new(alter))
}

impl Parser<'_> {
    /// `name [clause, …] [PARTITION BY … | REMOVE PARTITIONING]`
    pub(super) fn alter_table(&mut self) -> Parse<Syntax> {
        self.refuse_conditions()?;
        let (name, mut clauses) = (self.object_name()?, Vec::new());
        while let Some(method) = self.alter_method()? {
            clauses.push(method);
            if !self.take(",") {
                return self.end_alter_table(name, clauses);
            }
        }
        if self.advanced().is("PARTITION")
            && let Some(verb) = self.take_one(&["ANALYZE", "CHECK", "OPTIMIZE", "REPAIR"])
        {
            return self.maintain_partitions(verb, name);
        }
        if !clauses.is_empty() || !self.is_at_end() && !self.is_any(&["PARTITION BY", "REMOVE PARTITIONING"])
        {
            self.list(|parser| parser.alter_clause(&mut clauses))?;
        }
        self.end_alter_table(name, clauses)
    }

    fn end_alter_table(&mut self, name: Name, mut clauses: Vec<Clause>) -> Parse<Syntax> {
        clauses.extend(self.take("REMOVE PARTITIONING").then_some(Clause::RemovePartitioning));
        let declared = self.after("PARTITION BY", Self::logical_partitions)?;
        clauses.extend(declared.map(|all| Clause::Partitions(Box::new(PartitionChange::Define(all)))));
        Ok(syntax(Alter::Table(name, clauses)))
    }

    /// `PARTITION {ALL | name, …}`.
    fn maintain_partitions(&mut self, verb: &str, table: Name) -> Parse<Syntax> {
        self.expect("PARTITION")?;
        self.no_binlog();
        let whole = Box::new(match verb {
            "ANALYZE" => Syntax::Analyze(vec![table.clone()]),
            "OPTIMIZE" => syntax(Alter::Optimize(vec![table.clone()])),
            "CHECK" => maintenance("check", vec![table.clone()]),
            _ => maintenance("repair", vec![table.clone()]),
        });
        Ok(Syntax::MaintainPartitions { table, partitions: self.partition_names()?, whole })
    }

    /// `[name] options`
    pub(super) fn alter_database(&mut self) -> Parse<Syntax> {
        const OPTIONS: [&str; 7] =
            ["DEFAULT", "CHARACTER", "CHAR", "COLLATE", "READ", "CHARSET", "ENCRYPTION"];
        // Each of the others can also be the name, if an option follows.
        let is_option = self.is("DEFAULT") || self.is_any(&OPTIONS) && !self.advanced().is_any(&OPTIONS);
        let name = if is_option { None } else { Some(self.name_or_string()?) };
        self.refuse(&["READ ONLY"], "ALTER DATABASE … READ ONLY")?;
        let mut options = Vec::new();
        if !self.table_option(&mut options)? {
            return Err(self.wanted("a database option"));
        }
        while self.take(",") | self.table_option(&mut options)? {}
        Ok(syntax(Alter::Database(name, options)))
    }

    /// `name ON table [ALGORITHM …] [LOCK …]`
    pub(super) fn drop_index(&mut self) -> Parse<Syntax> {
        let mut clauses = vec![Clause::DropIndex(self.altered_name()?)];
        self.expect("ON")?;
        let table = self.object_name()?;
        while let Some(clause) = self.alter_method()? {
            clauses.push(clause);
        }
        Ok(syntax(Alter::Index(table, clauses)))
    }

    /// `TABLE old TO new, …`
    pub(super) fn rename_tables(&mut self) -> Parse<Syntax> {
        self.expect_one(&["TABLE", "TABLES"])?;
        Ok(syntax(Alter::Rename(self.list(|parser| parser.renaming(Self::object_name))?)))
    }

    pub(super) fn optimize(&mut self) -> Parse<Syntax> {
        self.no_binlog();
        Ok(syntax(Alter::Optimize(self.table_list()?)))
    }

    pub(super) fn analyze(&mut self) -> Parse<Syntax> {
        self.no_binlog();
        let tables = self.table_list()?;
        self.refuse(&["UPDATE HISTOGRAM", "DROP HISTOGRAM"], "histograms").map(|()| Syntax::Analyze(tables))
    }

    /// `old TO new`
    fn renaming<T>(&mut self, name: fn(&mut Self) -> Parse<T>) -> Parse<(T, T)> {
        let old = name(self)?;
        self.expect("TO")?;
        Ok((old, name(self)?))
    }

    /// MariaDB's IF EXISTS and IF NOT EXISTS, which MySQL lacks.
    fn refuse_conditions(&self) -> Parse<()> {
        self.refuse(&["IF EXISTS", "IF NOT EXISTS"], "IF [NOT] EXISTS in ALTER TABLE or DROP INDEX")
    }

    /// The name of the column, index or constraint that a clause changes.
    fn altered_name(&mut self) -> Parse<String> {
        self.refuse_conditions()?;
        self.name_or_string()
    }

    /// ALGORITHM or LOCK, if one comes next.
    pub(super) fn alter_method(&mut self) -> Parse<Option<Clause>> {
        let Some(keyword) = self.take_one(&["ALGORITHM", "LOCK"]) else { return Ok(None) };
        self.take("=");
        let name = self.name_or_string()?;
        Ok(Some(match keyword {
            "LOCK" => Clause::Lock(Lock::from_name(&name)?),
            _ => Clause::Algorithm(Algorithm::from_name(&name)?),
        }))
    }

    /// Reads up to the next comma that separates clauses.
    fn alter_clause(&mut self, clauses: &mut Vec<Clause>) -> Parse<()> {
        self.refuse_named("ALTER TABLE … ", &REFUSED)?;
        if let Some(change) = self.partition_change()? {
            use PartitionChange::{Drop, Exchange, Truncate};
            let is_alone =
                clauses.iter().all(|clause| matches!(clause, Clause::Algorithm(_) | Clause::Lock(_)));
            match change {
                Exchange(..) if !is_alone => {
                    return Err(self.wanted("EXCHANGE PARTITION without other clauses"));
                }
                // There is nothing to copy.
                Drop(_) | Truncate(_) => {
                    clauses.retain(|clause| !matches!(clause, Clause::Algorithm(Algorithm::Copy)))
                }
                _ => {}
            }
            clauses.push(Clause::Partitions(Box::new(change)));
            return self.expect_end();
        }
        let clause = if self.take("REMOVE TTL") {
            Clause::Option(ast::TableOption::Expiry(None))
        } else if self.take("ADD") {
            return self.add_clauses(clauses);
        } else if self.take("DROP") {
            self.drop_clause()?
        } else if self.take_any(&["MODIFY COLUMN", "MODIFY"]) {
            self.refuse_conditions()?;
            let definition = self.column_definition()?;
            Clause::ChangeColumn(definition.name.clone(), Box::new(definition), self.position()?)
        } else if self.take_any(&["CHANGE COLUMN", "CHANGE"]) {
            Clause::ChangeColumn(self.altered_name()?, Box::new(self.column_definition()?), self.position()?)
        } else if self.take("ALTER") {
            self.alter_part()?
        } else if self.take("RENAME COLUMN") {
            self.renaming(Self::altered_name).map(|(old, new)| Clause::RenameColumn(old, new))?
        } else if self.take_any(&["RENAME INDEX", "RENAME KEY"]) {
            self.renaming(Self::altered_name).map(|(old, new)| Clause::RenameIndex(old, new))?
        } else if self.take_any(&["RENAME TO", "RENAME AS", "RENAME =", "RENAME"]) {
            Clause::RenameTable(self.object_name()?)
        } else if self.take("CONVERT TO") {
            self.expect_one(&["CHARACTER SET", "CHAR SET", "CHARSET"])?;
            let charset = if self.take("DEFAULT") { None } else { Some(self.name_or_string()?) };
            Clause::Convert { charset, collation: self.after("COLLATE", |parser| parser.name_or_string())? }
        } else if self.take("ORDER BY") {
            self.list(|parser| parser.object_name().map(|_| parser.take_any(&["ASC", "DESC"])))?;
            Clause::OrderBy
        } else if self.take("FORCE") {
            Clause::Force
        } else if self.take_any(&["DISABLE KEYS", "ENABLE KEYS"]) {
            Clause::Keys
        } else if let Some(method) = self.alter_method()? {
            method
        } else {
            let mut options = Vec::new();
            if !self.table_option(&mut options)? {
                return Err(self.wanted("a clause of ALTER TABLE"));
            }
            while self.table_option(&mut options)? {}
            clauses.extend(options.into_iter().map(Clause::Option));
            return Ok(());
        };
        clauses.push(clause);
        Ok(())
    }

    fn add_clauses(&mut self, clauses: &mut Vec<Clause>) -> Parse<()> {
        let is_column = self.take("COLUMN");
        self.refuse_conditions()?;
        if self.is("(") {
            clauses.extend(self.parenthesized_list(|parser| parser.added(false))?);
            return Ok(());
        }
        let mut clause = self.added(is_column)?;
        if let Clause::AddColumn(_, position) = &mut clause {
            *position = self.position()?;
        }
        clauses.push(clause);
        Ok(())
    }

    /// The definition of a column, an index or a constraint.
    fn added(&mut self, is_column: bool) -> Parse<Clause> {
        match if is_column { None } else { self.table_constraint()? } {
            Some(constraint) => Ok(Clause::Add(Box::new(constraint))),
            None => Ok(Clause::AddColumn(Box::new(self.column_definition()?), None)),
        }
    }

    fn position(&mut self) -> Parse<Option<Position>> {
        match self.take("FIRST") {
            true => Ok(Some(Position::First)),
            false => self.after("AFTER", |parser| parser.name_or_string().map(Position::After)),
        }
    }

    fn drop_clause(&mut self) -> Parse<Clause> {
        if self.take("PRIMARY KEY") {
            return Ok(Clause::DropIndex("PRIMARY".into()));
        }
        if self.take_any(&["INDEX", "KEY"]) {
            return self.altered_name().map(Clause::DropIndex);
        }
        if let Some(kind) = self.choose(&CONSTRAINT_KINDS) {
            return Ok(Clause::DropConstraint(kind, self.altered_name()?));
        }
        self.take("COLUMN");
        let name = self.altered_name()?;
        // MySQL accepts these words, and gives them no meaning.
        self.take_any(&["RESTRICT", "CASCADE"]);
        Ok(Clause::DropColumn(name))
    }

    /// The rest of ALTER INDEX, ALTER CHECK, ALTER CONSTRAINT or ALTER COLUMN.
    fn alter_part(&mut self) -> Parse<Clause> {
        if self.take("INDEX") {
            let name = self.altered_name()?;
            return Ok(Clause::IndexVisibility(
                name,
                self.expect_one(&["VISIBLE", "INVISIBLE"])? == "INVISIBLE",
            ));
        }
        if let Some(kind) = self.choose(&CONSTRAINT_KINDS[..2]) {
            let (name, is_enforced) = (self.altered_name()?, !self.take("NOT"));
            return self.expect("ENFORCED").map(|()| Clause::Enforce(kind, name, is_enforced));
        }
        self.take("COLUMN");
        let name = self.altered_name()?;
        if let Some(is_invisible) = self.choose(&[("SET VISIBLE", false), ("SET INVISIBLE", true)]) {
            return Ok(Clause::ColumnVisibility(name, is_invisible));
        }
        Ok(match self.expect_one(&["SET DEFAULT", "DROP DEFAULT"])? {
            "SET DEFAULT" => Clause::SetDefault(name, Some(Box::new(self.column_default()?))),
            _ => Clause::SetDefault(name, None),
        })
    }
}
