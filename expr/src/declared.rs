//! What SQL has declared about a column, and how [`Column::declared`] stores it.
//!
//! This module reads and writes the type, as SHOW CREATE TABLE does. The catalog's codec handles the attributes.

use std::fmt;

use twofold_proto::{
    catalog::{ColumnAttributes, GEOMETRY_TYPES, Generated, split_declaration},
    schema::Column,
};

use crate::{
    types::{SqlType, SqlType::*},
    value::Datum,
};

/// The annotation of the generated key of a table without a primary key.
pub const HIDDEN: &str = "hidden";

const UNSIGNED: &str = " unsigned";
const ZEROFILL: &str = " zerofill";

/// The declaration of a column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Declared {
    /// The type. That of a SET is [`SqlType::Enum`].
    pub sql_type: SqlType,
    /// AUTO_INCREMENT.
    pub auto_increment: bool,
    /// DEFAULT CURRENT_TIMESTAMP.
    pub default_now: bool,
    /// ON UPDATE CURRENT_TIMESTAMP.
    pub update_now: bool,
    /// The attributes of a numeric type.
    pub format: NumberFormat,
    /// Whether it is a SET.
    pub is_set: bool,
    /// Whether it is the generated key of a table without a primary key. Only a statement that names it sees it.
    pub is_hidden: bool,
    /// The role of its expression, if it has one.
    pub computed: Option<Computed>,
}

/// The role of a column's expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Computed {
    /// `DEFAULT (expression)`.
    Default,
    /// A VIRTUAL generated column. Its values are stored too.
    Virtual,
    /// A STORED generated column.
    Stored,
}

impl Computed {
    /// The name of the annotation that holds the expression's text.
    pub fn annotation(self) -> &'static str {
        match self {
            Computed::Default => "default",
            Computed::Virtual => twofold_proto::annotation::VIRTUAL,
            Computed::Stored => twofold_proto::annotation::STORED,
        }
    }

    /// The role and text of a column's expression.
    pub fn of_column(column: &Column) -> Option<(Computed, String)> {
        Computed::of(column.attributes())
    }

    fn of(attributes: ColumnAttributes) -> Option<(Computed, String)> {
        match attributes.generated {
            Some(Generated { expression, is_stored: true }) => Some((Computed::Stored, expression)),
            Some(Generated { expression, is_stored: false }) => Some((Computed::Virtual, expression)),
            None => attributes.default_expression.map(|text| (Computed::Default, text)),
        }
    }
}

/// The attributes of a numeric column that restrict or format its values, but do not change the type of expressions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NumberFormat {
    /// UNSIGNED on a DECIMAL, FLOAT or DOUBLE.
    pub unsigned: bool,
    /// ZEROFILL.
    pub zerofill: bool,
    /// M and D of FLOAT(M,D) and DOUBLE(M,D), or the display width of a ZEROFILL integer and 0.
    pub digits: Option<(u8, u8)>,
}

impl NumberFormat {
    /// The display width of a column of this type.
    pub fn width(self, sql_type: SqlType) -> u32 {
        let has_no_sign = self.unsigned && matches!(sql_type, Decimal { .. });
        self.digits.map_or(sql_type.display_width() - u32::from(has_no_sign), |(width, _)| width.into())
    }

    /// The text of a value of such a column.
    pub fn render(self, value: &Datum, sql_type: SqlType) -> String {
        let text = match (value, self.digits) {
            (Datum::Double(value), Some((_, scale))) => format!("{value:.*}", usize::from(scale)),
            _ => value.render(sql_type),
        };
        if self.zerofill { format!("{text:0>width$}", width = self.width(sql_type) as usize) } else { text }
    }
}

impl Declared {
    /// A column of this type without further attributes.
    pub fn new(sql_type: SqlType) -> Declared {
        Declared {
            sql_type,
            auto_increment: false,
            default_now: false,
            update_now: false,
            format: NumberFormat::default(),
            is_set: false,
            is_hidden: false,
            computed: None,
        }
    }

    /// The declaration of any column, also of one that another frontend has created.
    pub fn of_column(column: &Column) -> Declared {
        let (text, attributes) = split_declaration(&column.declared);
        let declared = Declared::with_type(text, &attributes)
            .unwrap_or_else(|| Declared::new(SqlType::of_column(column)));
        Declared {
            is_hidden: attributes.is_hidden,
            computed: Computed::of(attributes).map(|(role, _)| role),
            ..declared
        }
    }

    /// Reads what [`Declared`] displays, and ignores annotations; `None` for anything else.
    pub fn parse(text: &str) -> Option<Declared> {
        let (text, attributes) = split_declaration(text);
        Declared::with_type(text, &attributes)
    }

    fn with_type(mut rest: &str, attributes: &ColumnAttributes) -> Option<Declared> {
        let ColumnAttributes { auto_increment, default_now, update_now, .. } = *attributes;
        let mut ends_with = |part: &str| rest.strip_suffix(part).map(|before| rest = before).is_some();
        let [zerofill, unsigned] = [ZEROFILL, UNSIGNED].map(&mut ends_with);
        let (name, arguments) = match rest.strip_suffix(')') {
            Some(open) => open.split_once('(')?,
            None => (rest, ""),
        };
        let sql_type = match name {
            "enum" | "set" => list_type(&members(rest), name == "set")?,
            _ => parse_type(name, arguments, unsigned)?,
        };
        let digits = match sql_type {
            Float | Double => pair(arguments),
            Integer { .. } if zerofill => Some((arguments.parse().ok()?, 0)),
            _ => None,
        };
        let format = NumberFormat { unsigned: unsigned && !sql_type.is_integer(), zerofill, digits };
        let is_set = name == "set";
        Some(Declared { auto_increment, default_now, update_now, format, is_set, ..Declared::new(sql_type) })
    }

    /// Whether it is a generated column.
    pub fn is_generated(self) -> bool {
        matches!(self.computed, Some(Computed::Virtual | Computed::Stored))
    }

    /// The type as SHOW CREATE TABLE writes it, but without the members of an ENUM or SET.
    pub fn type_text(self) -> String {
        let NumberFormat { unsigned, zerofill, digits } = self.format;
        let plain = if self.is_set { "set".to_owned() } else { self.sql_type.to_string() };
        let text = match (self.sql_type, digits) {
            (Integer { .. }, Some((width, _))) => plain.replace(UNSIGNED, &format!("({width}){UNSIGNED}")),
            (_, Some((precision, scale))) => format!("{plain}({precision},{scale})"),
            (_, None) => plain,
        };
        text + when(unsigned, UNSIGNED) + when(zerofill, ZEROFILL)
    }
}

fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

/// The text for [`Column::declared`], without members and annotations.
impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = ColumnAttributes::flags_text(self.auto_increment, self.default_now, self.update_now);
        write!(f, "{}{flags}", self.type_text())
    }
}

/// The type of a column as SHOW CREATE TABLE writes it.
pub fn declared_type(column: &Column) -> String {
    match Declared::of_column(column) {
        Declared { sql_type: Enum(_), .. } => column.sql_type_text().to_owned(),
        _ if column.vector_dimensions().is_some() || crate::spatial::column_kind(column).is_some() => {
            column.sql_type_text().to_owned()
        }
        other => other.type_text(),
    }
}

/// The type of an ENUM or SET with these members; `None` if there are none.
pub fn list_type(members: &[String], is_set: bool) -> Option<SqlType> {
    let lengths = members.iter().map(|member| member.chars().count() as u32);
    lengths.reduce(|all, next| if is_set { all + 1 + next } else { all.max(next) }).map(Enum)
}

/// The declaration of an ENUM or SET with these members.
pub fn list_of(members: &[String], is_set: bool) -> String {
    let quoted: Vec<String> =
        members.iter().map(|member| format!("'{}'", member.replace('\'', "''"))).collect();
    format!("{}({})", if is_set { "set" } else { "enum" }, quoted.join(","))
}

/// The declaration of an ENUM with these members.
#[deprecated = "use `list_of`"]
pub fn enum_of(members: &[String]) -> String {
    list_of(members, false)
}

/// Whether a declaration is that of a SET.
pub fn is_set(declared: &str) -> bool {
    declared.starts_with("set(")
}

/// The members in the declaration of an ENUM or SET.
pub fn members(declared: &str) -> Vec<String> {
    let mut members = Vec::new();
    let mut rest = declared.strip_prefix("enum(").or(declared.strip_prefix("set(")).unwrap_or_default();
    while let Some(quoted) = rest.strip_prefix('\'') {
        let mut member = String::new();
        rest = quoted;
        while let Some((part, behind)) = rest.split_once('\'') {
            member += part;
            rest = behind;
            match rest.strip_prefix('\'') {
                Some(more) => {
                    member.push('\'');
                    rest = more;
                }
                None => break,
            }
        }
        members.push(member);
        rest = rest.strip_prefix(',').unwrap_or_default();
    }
    members
}

fn pair(arguments: &str) -> Option<(u8, u8)> {
    let (first, second) = arguments.split_once(',')?;
    Some((first.parse().ok()?, second.parse().ok()?))
}

fn parse_type(name: &str, arguments: &str, unsigned: bool) -> Option<SqlType> {
    let one = || arguments.parse::<u32>().ok();
    let digits = || if arguments.is_empty() { Some(0) } else { arguments.parse::<u8>().ok() };
    let integer = |bytes| Some(Integer { bytes, unsigned });
    match name {
        "tinyint" if arguments == "1" && !unsigned => Some(Bool),
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "bit" => Some(Bit(digits().filter(|bits| (1..=64).contains(bits))?)),
        "decimal" => pair(arguments).map(|(precision, scale)| Decimal { precision, scale }),
        "float" => Some(Float),
        "double" => Some(Double),
        "char" => Some(Char(one()?)),
        "varchar" => Some(Varchar(one()?)),
        "binary" => Some(Binary(one()?)),
        "varbinary" => Some(Varbinary(one()?)),
        "tinytext" => Some(Text(0xff)),
        "text" => Some(Text(0xffff)),
        "mediumtext" => Some(Text(0xff_ffff)),
        "longtext" => Some(Text(u32::MAX)),
        "tinyblob" => Some(Blob(0xff)),
        "blob" => Some(Blob(0xffff)),
        "mediumblob" => Some(Blob(0xff_ffff)),
        "longblob" => Some(Blob(u32::MAX)),
        "vector" => Some(Varbinary(one()?.checked_mul(4)?)),
        _ if GEOMETRY_TYPES.contains(&name) => Some(Blob(u32::MAX)),
        "json" => Some(Json),
        "year" => Some(Year),
        "time" => Some(Time(digits()?)),
        "date" => Some(Date),
        "datetime" => Some(DateTime(digits()?)),
        "timestamp" => Some(Timestamp(digits()?)),
        _ => None,
    }
}
