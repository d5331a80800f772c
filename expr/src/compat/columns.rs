//! The functions that read a [`Column`] or its declaration. Each decodes its argument, and calls its successor.

use std::fmt;

use twofold_proto::{
    catalog::{ColumnDef, DeclaredType},
    schema::{Column, ColumnType},
    value::Value,
};

use crate::{
    collation::check_characters,
    declared::{Computed, Declared, type_text},
    error::SqlError,
    expression::{
        Context,
        store::{stored_value, value_for_missing},
    },
    types::SqlType,
    value::Datum,
};

/// The annotation of the generated key of a table without a primary key.
#[deprecated = "part of the stored form of a column"]
pub const HIDDEN: &str = "hidden";

impl Computed {
    /// The name of the annotation that holds the expression's text.
    #[deprecated = "part of the stored form of a column"]
    pub fn annotation(self) -> &'static str {
        match self {
            Computed::Default => "default",
            Computed::Virtual => twofold_proto::annotation::VIRTUAL,
            Computed::Stored => twofold_proto::annotation::STORED,
        }
    }

    /// The role and text of a column's expression.
    #[deprecated = "decodes the stored form on each call"]
    pub fn of_column(column: &Column) -> Option<(Computed, String)> {
        let column = ColumnDef::from_stored(column);
        Computed::of(&column).zip(column.expression().map(str::to_owned))
    }
}

impl SqlType {
    /// The type of a column of the cluster; what SQL has declared of it says more than the cluster knows.
    #[deprecated = "decodes the stored form on each call"]
    pub fn of_column(column: &Column) -> SqlType {
        SqlType::of(&ColumnDef::from_stored(column))
    }
}

/// A column with this declaration.
fn with_declaration(text: &str) -> ColumnDef {
    ColumnDef::from_stored(&Column { declared: text.to_owned(), ..Column::new("", ColumnType::Bool) })
}

impl Declared {
    /// The declaration of any column, also of one that another frontend has created.
    #[deprecated = "decodes the stored form on each call"]
    pub fn of_column(column: &Column) -> Declared {
        Declared::of(&ColumnDef::from_stored(column))
    }

    /// Reads what [`Declared`] displays, and ignores annotations; `None` for anything else.
    #[deprecated = "decodes the stored form on each call"]
    pub fn parse(text: &str) -> Option<Declared> {
        let column = with_declaration(text);
        column.declared_type.is_sql().then(|| Declared {
            is_hidden: false,
            computed: None,
            ..Declared::of(&column)
        })
    }
}

/// The text for [`Column::declared`], without members and annotations.
impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Declared { auto_increment, default_now, update_now, .. } = *self;
        let flags = ColumnDef { auto_increment, default_now, update_now, ..with_declaration("") };
        write!(f, "{}{}", self.type_text(), flags.to_stored().declared)
    }
}

/// The type of a column as SHOW CREATE TABLE writes it.
#[deprecated = "decodes the stored form on each call"]
pub fn declared_type(column: &Column) -> String {
    type_text(&ColumnDef::from_stored(column))
}

/// The declaration of an ENUM or SET with these members.
#[deprecated = "part of the stored form of a column"]
pub fn list_of(members: &[String], is_set: bool) -> String {
    if is_set { DeclaredType::Set(members.to_vec()) } else { DeclaredType::Enum(members.to_vec()) }
        .to_string()
}

/// The declaration of an ENUM with these members.
#[deprecated = "part of the stored form of a column"]
pub fn enum_of(members: &[String]) -> String {
    list_of(members, false)
}

/// Whether a declaration is that of a SET.
#[deprecated = "part of the stored form of a column"]
pub fn is_set(declared: &str) -> bool {
    declared.starts_with("set(")
}

/// The members in the declaration of an ENUM or SET.
#[deprecated = "decodes the stored form on each call"]
pub fn members(declared: &str) -> Vec<String> {
    let list = declared.strip_prefix("enum(").or(declared.strip_prefix("set("));
    // Whatever follows the members is ignored, and they need not be closed.
    with_declaration(&format!("enum({})", list.unwrap_or_default())).members().to_vec()
}

/// Checks that a column's character set has every character of a text. `row` is the row's number in the statement.
///
/// # Errors
/// 1366, which quotes the first offending bytes.
#[deprecated = "decodes the stored form on each call"]
pub fn check_repertoire(text: &str, column: &Column, row: usize) -> Result<(), SqlError> {
    check_characters(text, &ColumnDef::from_stored(column), row)
}

/// Converts a value for `column`, in the statement's row number `row`. A value that does not fit is an error, unless the statement
/// has IGNORE or the session no strict mode: then the nearest value is stored, with a warning.
///
/// # Errors
/// 1048, 1264, 1265, 1292, 1366, 1406, 3140 or 3144, by what is wrong.
#[deprecated = "decodes the stored form on each call"]
pub fn store(
    datum: &Datum,
    column: &Column,
    sql_type: SqlType,
    row: usize,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    stored_value(datum, &ColumnDef::from_stored(column), sql_type, row, context)
}

/// The value that IGNORE stores in a NOT NULL column for which a row has none. `error` becomes a warning, once per column.
///
/// # Errors
/// `error` if the statement does not have IGNORE.
#[deprecated = "decodes the stored form on each call"]
pub fn missing_value(
    error: SqlError,
    column: &Column,
    sql_type: SqlType,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    value_for_missing(error, &ColumnDef::from_stored(column), sql_type, context)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{SqlType::Enum, tests::all};

    #[test]
    fn what_is_declared_survives_the_catalog() {
        for sql_type in all() {
            for bits in 0..8 {
                let flag = |bit: u8| bits & bit != 0;
                let (auto_increment, default_now, update_now) = (flag(1), flag(2), flag(4));
                let declared =
                    Declared { auto_increment, default_now, update_now, ..Declared::new(sql_type) };
                assert_eq!(Declared::parse(&declared.to_string()), Some(declared));
            }
            let column = Column::new("c", sql_type.column_type());
            let column = Column { declared: Declared::new(sql_type).to_string(), ..column };
            assert_eq!(SqlType::of_column(&column), sql_type);
            assert_eq!(sql_type.column("c").to_stored(), column);
        }
        assert_eq!(Declared::parse(""), None);
        assert_eq!(Declared::parse("circle"), None);
    }

    #[test]
    fn numeric_attributes_survive_the_catalog() {
        for text in [
            "tinyint(1) unsigned zerofill",
            "float(7,3) unsigned",
            "decimal(65,30) unsigned zerofill",
            "bit(64)",
        ] {
            assert_eq!(Declared::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn members_survive_their_declaration() {
        let all: Vec<String> = ["a", "b,c", ""].map(str::to_owned).into();
        let column = Column { declared: list_of(&all, false), ..Column::new("c", ColumnType::Bool) };
        assert_eq!(members(&column.declared), all);
        assert_eq!(SqlType::of_column(&column), Enum(3));
        assert_eq!(declared_type(&column), "enum('a','b,c','')");
        assert_eq!(members("enum('a").len(), 1);
    }

    #[test]
    fn values_are_stored_by_the_declaration() {
        let column = Column { declared: "set('a','b')".into(), ..Column::new("c", Enum(3).column_type()) };
        assert_eq!(store(&"b,a".into(), &column, Enum(3), 1, &Context::default()), Ok("a,b".into()));
    }
}
