//! CREATE TABLE … LIKE, CREATE TABLE … SELECT and CREATE TEMPORARY TABLE.

use twofold_expr::{
    decimal::SCALE_MAX,
    declared::{Declared, NumberFormat},
    error::{SqlError, codes},
    expression::{tree::Expr, typing::decimal_type},
    types::SqlType,
    value::Datum,
};
use twofold_proto::catalog::{Column, DeclaredType, Index, IndexRole, Table};
use twofold_sql_accounts::{
    name::{NAME_MAX, TableName},
    privilege::{Privilege, Privileges},
};
use twofold_sql_syntax::{ast, create_as::CreateAs};
use twofold_sql_wire::result::ResultColumn;

use super::{
    alter_columns::as_new,
    charset::{default_collation, is_binary_table, record_binary, record_default},
    constraint::{check_temporary, copied_declarations},
};
use crate::{
    Binder, Define, PRIMARY,
    expressions::{float_scale::is_float, names::same_name},
    tree::Select,
};

/// A table that is created under a [hidden name](twofold_proto::catalog::hidden).
#[derive(Clone, PartialEq, Debug)]
pub struct HiddenCreation {
    /// Its name in the statement.
    pub name: TableName,
    /// The [`Define::CreateTable`] for it.
    pub define: Define,
    /// Whether it stays hidden, as a temporary table. Otherwise it gets its name once it is filled.
    pub is_temporary: bool,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The source of its rows.
    pub fill: Option<Fill>,
}

/// The parts of the INSERT … SELECT that fills a new table. It can be bound only when the table exists.
#[derive(Clone, PartialEq, Debug)]
pub struct Fill {
    /// `INSERT`, `INSERT IGNORE` or `REPLACE`.
    pub verb: &'static str,
    /// The columns that the query fills.
    pub columns: Vec<String>,
    /// The query's text.
    pub query: String,
    /// The default database of the query.
    pub database: Option<String>,
    /// The variables that the query can see in a stored program.
    pub locals: Option<twofold_sql_syntax::program::variable::Locals>,
}

/// The type of a column that stores the values of an expression.
pub(super) fn stored_type(expr: &Expr, sql_type: SqlType) -> SqlType {
    const INT: SqlType = SqlType::Integer { bytes: 4, unsigned: false };
    let size = |bytes: u32| if bytes <= 0xffff { 0xffff } else { u32::MAX };
    match sql_type {
        _ if matches!(expr, Expr::Constant(Datum::Int(-99_999_999..=99_999_999), _))
            && sql_type.is_integer() =>
        {
            INT
        }
        SqlType::Bool => INT,
        SqlType::Null => SqlType::Varbinary(0),
        SqlType::Varchar(chars @ 513..) | SqlType::Char(chars @ 513..) | SqlType::Enum(chars @ 513..) => {
            SqlType::Text(size(chars.saturating_mul(4)))
        }
        SqlType::Char(chars) | SqlType::Enum(chars) => SqlType::Varchar(chars),
        SqlType::Varbinary(bytes @ 513..) | SqlType::Binary(bytes @ 513..) => SqlType::Blob(size(bytes)),
        SqlType::Binary(bytes) => SqlType::Varbinary(bytes),
        other => within_decimal_limits(other),
    }
}

/// A column with the type, collation, literal default and comment of another, but none of its other attributes.
pub(crate) fn bare_copy(origin: &Column) -> Column {
    Column {
        declared_type: match &origin.declared_type {
            known if known.is_sql() => known.clone(),
            _ => Declared::of(origin).declared_type(Vec::new()),
        },
        collation: origin.collation,
        default: origin.default.clone(),
        comment: origin.comment.clone(),
        ..Column::new("", origin.column_type)
    }
}

/// Reduces a DECIMAL to the digits that a column can have. A literal can have more on either side of the point.
pub(crate) fn within_decimal_limits(sql_type: SqlType) -> SqlType {
    let SqlType::Decimal { precision, scale } = sql_type else { return sql_type };
    decimal_type(precision.saturating_sub(scale).max(u8::from(scale > SCALE_MAX)), scale)
}

impl Binder<'_> {
    /// Any CREATE TABLE without a query.
    pub(crate) fn create(&self, create: &ast::CreateTable) -> Result<Define, SqlError> {
        let name = self.require_creating(create, Privileges::NONE)?;
        let define = match &create.like {
            None => self.create_table(create, &[])?,
            Some(source) => self.create_like(create, source)?,
        };
        if create.is_temporary {
            return self.hidden(create, define, None);
        }
        self.require_parents(&name, &define).map(|()| define)
    }

    /// Checks the privilege to create a table and, unless it is temporary, the `other` privileges on it. Returns its name.
    fn require_creating(&self, create: &ast::CreateTable, other: Privileges) -> Result<TableName, SqlError> {
        let name = self.changed(&create.name)?;
        match create.is_temporary {
            true => self.session.require_on_database(Privilege::CreateTemporaryTables, &name.database)?,
            false => self.session.require_on_table(Privilege::Create | other, &name)?,
        }
        Ok(name)
    }

    fn require_parents(&self, name: &TableName, define: &Define) -> Result<(), SqlError> {
        let Define::CreateTable { constraints, .. } = define else { return Ok(()) };
        self.require_references(&name.database, constraints)
    }

    fn hidden(
        &self,
        create: &ast::CreateTable,
        define: Define,
        fill: Option<Fill>,
    ) -> Result<Define, SqlError> {
        if create.is_temporary && create.partitions.as_ref().is_some_and(|all| all.placement().is_some()) {
            let text = "Cannot create temporary table with partitions";
            return Err(SqlError::new(codes::TEMPORARY_PARTITIONED, text));
        }
        if let (true, Define::CreateTable { table, constraints, .. }) = (create.is_temporary, &define) {
            crate::refuse([(table.is_cache(), "eviction from a temporary table")])?;
            check_temporary(constraints)?;
        }
        let (name, is_temporary, if_not_exists) =
            (self.changed(&create.name)?, create.is_temporary, create.if_not_exists);
        Ok(Define::CreateHidden(Box::new(HiddenCreation { name, define, is_temporary, if_not_exists, fill })))
    }

    fn create_like(&self, create: &ast::CreateTable, source: &ast::Name) -> Result<Define, SqlError> {
        let (name, source) = (self.changed(&create.name)?, self.table_name(source)?);
        self.require(Privilege::Select, &source)?;
        name.check_new()?;
        if name == source && create.is_temporary == self.has_temporary(&source) {
            return Err(SqlError::new(
                codes::SAME_ALIAS,
                format!("Not unique table/alias: '{}'", name.table),
            ));
        }
        let source = self.table_of(source, None)?.schema;
        let source_def = source.table();
        let is_copied = |index: &&Index| index.is_public() && index.role != IndexRole::Replacement;
        let copy = |column: &Column| Column {
            collation: self.session.collation_in(Some(&name.database), column.collation),
            ..as_new(column)
        };
        let columns = source_def.columns.iter().map(copy).collect();
        let mut table = Table {
            id: source.id,
            distribution_key: source.distribution_key.clone(),
            indexes: source_def.indexes.iter().filter(is_copied).cloned().collect(),
            copies: source.copies,
            storage: source_def.storage,
            durability: source_def.durability,
            comment: source_def.comment.clone(),
            ..Table::new(name.catalog(), columns, source.primary_key.clone())
        };
        if table.indexes.iter().all(|index| !index.columns.is_empty()) && table.index_named(PRIMARY).is_none()
        {
            table.indexes.insert(0, Index::new(PRIMARY, Vec::new()));
        }
        self.set_retention(&name, &mut table, Some(source_def), &Default::default())?;
        default_collation(source_def).into_iter().for_each(|collation| record_default(&mut table, collation));
        if is_binary_table(source_def) {
            record_binary(&mut table);
        }
        Ok(Define::CreateTable {
            table: Box::new(table),
            inherits: Vec::new(),
            if_not_exists: create.if_not_exists,
            counts_from: None,
            constraints: copied_declarations(&source)?,
        })
    }

    /// CREATE TABLE … SELECT. As in MySQL, the columns that only the definition has come first.
    pub(crate) fn create_as(&self, statement: &CreateAs) -> Result<Define, SqlError> {
        // The types of the columns can depend on the values of placeholders.
        self.volatile.set(true);
        let part = || Binder {
            views: self.views,
            programs: self.programs,
            locals: self.locals,
            variable_copies: self.variable_copies.another(),
            ..Binder::new(self.tables, self.session, self.now, self.parsed).with_values(self.values)
        };
        let CreateAs { table: create, query, .. } = statement;
        let name = self.require_creating(create, Privilege::Insert.into())?;
        let select = part().query(query, None)?;
        let results = select.columns(self.values);

        let (mut declared, mut selected) = (create.columns.clone(), Vec::new());
        for (at, result) in results.iter().enumerate() {
            if !(1..=NAME_MAX).contains(&result.name.chars().count()) || result.name.ends_with(' ') {
                let text = format!("Incorrect column name '{:.100}'", result.name);
                return Err(SqlError::new(codes::WRONG_COLUMN_NAME, text));
            }
            selected.push(match declared.iter().position(|column| same_name(&column.name, &result.name)) {
                Some(found) => (declared.remove(found), None),
                None => (
                    ast::ColumnDef {
                        name: result.name.clone(),
                        type_name: Default::default(),
                        attributes: Vec::new(),
                    },
                    Some(self.selected(&select, at, result)),
                ),
            });
        }
        let (columns, given): (_, Vec<_>) =
            declared.into_iter().map(|column| (column, None)).chain(selected).unzip();
        let binder = part();
        let define = binder.create_table(&ast::CreateTable { columns, ..create.clone() }, &given)?;
        self.require_parents(&name, &define)?;
        self.warnings.replace(binder.warnings.take());
        let fill = Fill {
            verb: statement.verb,
            columns: results.into_iter().map(|result| result.name).collect(),
            query: statement.text.clone(),
            database: self.session.database.clone(),
            locals: self.locals.cloned(),
        };
        binder.hidden(create, define, Some(fill))
    }

    /// The column that stores one column of a query's result.
    fn selected(&self, select: &Select, at: usize, result: &ResultColumn) -> Column {
        let output = &select.output[at];
        let source = output.column.and_then(|column| select.from.source_of(column));
        let origin =
            source.and_then(|(source, at)| source.origin(at)).map(|(table, at)| table.schema.column(at));
        let is_plain = |column: &&Column| {
            column.declared_type != DeclaredType::Native && SqlType::of(column) == result.sql_type
        };
        let (mut column, has_zero_default) = match origin.filter(is_plain) {
            Some(origin) => {
                // The column keeps its type, literal default and CURRENT_TIMESTAMP, but no expression and no counter.
                let (default_now, update_now, srid) = (origin.default_now, origin.update_now, origin.srid);
                (Column { default_now, update_now, srid, ..bare_copy(origin) }, origin.auto_increment)
            }
            None => {
                let sql_type = stored_type(&output.expr, result.sql_type);
                let digits = result.details.format.digits.filter(|_| is_float(sql_type));
                let declared = Declared {
                    format: NumberFormat { digits, ..NumberFormat::default() },
                    ..Declared::new(sql_type)
                };
                let mut column =
                    Column { declared_type: declared.declared_type(Vec::new()), ..sql_type.column("") };
                if result.details.is_geometry {
                    column.declared_type = crate::expressions::geometry::type_of(&output.expr);
                }
                if sql_type.is_text() && sql_type != SqlType::Json {
                    column.collation = self.collation(output.derivation);
                }
                (column, !result.nullable && !sql_type.is_long() && !sql_type.is_temporal())
            }
        };
        if has_zero_default {
            column.default = self.implied_value(&column).ok();
        }
        Column { name: result.name.clone(), nullable: result.nullable, ..column }
    }
}
