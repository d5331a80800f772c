//! A table's columns, and the SQL value that a field has in each.

use data_encoding::HEXLOWER_PERMISSIVE;
use twofold_grpc::v1::value::Kind as Parameter;
use twofold_proto::catalog::DeclaredType;

use super::{NULL, dates, formula, numbers::Numbers, records::Field};

/// Longer values are sent as parameters, which need no escaping.
const LITERAL_BYTES_MAX: usize = 16 << 10;

/// How the values of a SQL type are written in a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Integer,
    /// With this scale.
    Decimal(usize),
    Float,
    Double,
    Year,
    Date,
    DateTime,
    Timestamp,
    Time,
    Bit,
    Binary,
    Json,
    Text,
}

impl Kind {
    /// The kind of a type such as `decimal(10,2) unsigned`.
    pub fn of(sql_type: &str) -> Kind {
        use DeclaredType as Type;
        match Type::named(sql_type) {
            Type::Bool | Type::Integer { .. } => Kind::Integer,
            Type::Decimal { scale, .. } => Kind::Decimal(scale.into()),
            Type::Float(..) => Kind::Float,
            Type::Double(..) => Kind::Double,
            Type::Year => Kind::Year,
            Type::Date => Kind::Date,
            Type::DateTime(_) => Kind::DateTime,
            Type::Timestamp(_) => Kind::Timestamp,
            Type::Time(_) => Kind::Time,
            Type::Bit(_) => Kind::Bit,
            Type::Json => Kind::Json,
            Type::Binary(_) | Type::Varbinary(_) | Type::Blob(_) | Type::Vector(_) | Type::Geometry(_) => {
                Kind::Binary
            }
            Type::Char(_) | Type::Varchar(_) | Type::Text(_) | Type::Enum(_) | Type::Set(_) => Kind::Text,
            Type::Native | Type::Unknown(_) => Kind::Text,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    pub kind: Kind,
    pub is_nullable: bool,
    /// Whether an INSERT can leave it out although it is NOT NULL.
    pub has_default: bool,
    pub is_generated: bool,
}

/// How one file writes its values.
#[derive(Debug)]
pub struct Notation {
    pub numbers: Numbers,
    pub dates: dates::Dates,
    /// Whether a TIMESTAMP without an offset is in UTC, instead of the session's zone.
    pub has_utc_timestamps: bool,
    /// Further texts that mean NULL.
    pub nulls: Vec<String>,
    /// Whether an apostrophe before a formula is an escape; `None` if it is one only in marked rows, and unclear in others.
    pub escapes_formulas: Option<bool>,
}

/// A value in an INSERT.
#[derive(PartialEq, Debug)]
pub enum Value {
    Literal(String),
    Parameter(Parameter),
}

/// A string literal.
pub fn string(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn hexadecimal(text: &str) -> Result<Value, String> {
    let digits = ["0x", "0X", "\\x"].iter().find_map(|prefix| text.strip_prefix(prefix));
    let decoded =
        digits.and_then(|digits| Some((digits, HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?)));
    Ok(match decoded.ok_or("is not binary data of the form 0x00FF")? {
        (digits, _) if digits.len() <= LITERAL_BYTES_MAX => Value::Literal(format!("X'{digits}'")),
        (_, bytes) => Value::Parameter(Parameter::BytesValue(bytes.into())),
    })
}

impl Column {
    /// The value of a field, whose row may be [marked](formula). The error continues a sentence that starts with the field's text.
    pub fn value(&self, field: &Field, is_marked: bool, notation: &mut Notation) -> Result<Value, String> {
        let is_text = self.kind == Kind::Text;
        let text = if is_text { &field.text } else { field.text.trim() };
        let is_null = (text.is_empty() || text == NULL || notation.nulls.iter().any(|null| null == text))
            && !(is_text && field.is_quoted)
            || !is_text && self.kind != Kind::Json && text.eq_ignore_ascii_case("null");
        let literal = match self.kind {
            _ if is_null && self.is_nullable => "NULL".into(),
            _ if is_null && self.has_default => "DEFAULT".into(),
            _ if is_null && !(is_text && text.is_empty()) => {
                return Err("is no value, but the column is NOT NULL and has no default".into());
            }
            Kind::Text | Kind::Json => {
                let text = match (
                    formula::unescape(text),
                    notation.escapes_formulas.or(is_marked.then_some(true)),
                ) {
                    (None, _) | (_, Some(false)) => text,
                    (Some(unescaped), Some(true)) => unescaped,
                    (Some(_), None) => {
                        return Err("starts with an apostrophe that may be an escape for spreadsheets; use --formula-escape to \
                                    remove such apostrophes, or --no-formula-escape to keep them"
                            .into());
                    }
                };
                if text.len() > LITERAL_BYTES_MAX {
                    return Ok(Value::Parameter(Parameter::TextValue(text.into())));
                }
                string(text)
            }
            Kind::Binary => return hexadecimal(text),
            Kind::Bit if text.starts_with("0x") => return hexadecimal(text),
            Kind::Integer | Kind::Bit if text.eq_ignore_ascii_case("true") => "1".into(),
            Kind::Integer | Kind::Bit if text.eq_ignore_ascii_case("false") => "0".into(),
            Kind::Integer | Kind::Bit => notation.numbers.read(text, Some(0))?.exact(0)?,
            Kind::Decimal(scale) => notation.numbers.read(text, Some(scale))?.exact(scale)?,
            Kind::Year => match notation.numbers.read(text, Some(0))?.exact(0)? {
                year if year.len() == 4 || year == "0" => year,
                _ => return Err("is not a year of four digits".into()),
            },
            Kind::Float | Kind::Double => {
                let text = notation.numbers.read(text, None)?.scientific();
                // Rounding twice, through a double, can miss the nearest float.
                let number =
                    if self.kind == Kind::Float { text.parse::<f32>().map(f64::from) } else { text.parse() };
                format!("{:e}", number.ok().filter(|number| number.is_finite()).ok_or("is out of range")?)
            }
            Kind::Time => format!("'{}'", dates::duration(text)?),
            Kind::Date | Kind::DateTime | Kind::Timestamp => match dates::moment(text, &notation.dates)? {
                // The zero date takes no offset.
                dates::Moment { date, time }
                    if self.kind == Kind::Timestamp
                        && notation.has_utc_timestamps
                        && !date.starts_with("0000")
                        && !time.as_ref().is_some_and(|time| time.contains(['+', '-'])) =>
                {
                    format!("'{date} {}+00:00'", time.as_deref().unwrap_or("00:00:00"))
                }
                dates::Moment { date, time: Some(time) } if self.kind != Kind::Date => {
                    format!("'{date} {time}'")
                }
                dates::Moment { time: Some(time), .. } if time.contains(|c| ('1'..='9').contains(&c)) => {
                    return Err("has a time or an offset, which a DATE column cannot store".into());
                }
                dates::Moment { date, .. } => format!("'{date}'"),
            },
        };
        Ok(Value::Literal(literal))
    }
}
