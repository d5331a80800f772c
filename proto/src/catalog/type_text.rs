//! The text of a declared type, which SHOW CREATE TABLE prints and the catalog stores.

use std::{borrow::Cow, fmt};

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::catalog::{DeclaredType, GeometryType, LongSize, NumberFlags};

const UNSIGNED: &str = " unsigned";
const ZEROFILL: &str = " zerofill";
/// By their bytes.
const INTEGERS: [(u8, &str); 5] =
    [(1, "tinyint"), (2, "smallint"), (3, "mediumint"), (4, "int"), (8, "bigint")];
const SIZES: [(LongSize, &str); 4] =
    [(LongSize::Tiny, "tiny"), (LongSize::Plain, ""), (LongSize::Medium, "medium"), (LongSize::Long, "long")];

pub(super) fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

impl DeclaredType {
    /// Reads what it displays.
    pub fn named(text: &str) -> DeclaredType {
        match text {
            "" => DeclaredType::Native,
            _ => decode_known(text).unwrap_or_else(|| DeclaredType::Unknown(text.to_owned())),
        }
    }

    /// Its name without arguments and attributes, such as `int`. Empty unless [SQL knows it](DeclaredType::is_sql).
    pub fn keyword(&self) -> Cow<'static, str> {
        use DeclaredType::*;
        let size = |size: LongSize| SIZES.iter().find(|(own, _)| *own == size).map_or("", |(_, name)| name);
        Cow::Borrowed(match *self {
            Native | Unknown(_) => "",
            Bool => "tinyint",
            Integer { bytes, .. } => {
                INTEGERS.iter().find(|(own, _)| *own == bytes).map_or("bigint", |(_, name)| name)
            }
            Bit(_) => "bit",
            Decimal { .. } => "decimal",
            Float(..) => "float",
            Double(..) => "double",
            Char(_) => "char",
            Varchar(_) => "varchar",
            Text(own) => return format!("{}text", size(own)).into(),
            Binary(_) => "binary",
            Varbinary(_) => "varbinary",
            Blob(own) => return format!("{}blob", size(own)).into(),
            Enum(_) => "enum",
            Set(_) => "set",
            Json => "json",
            Year => "year",
            Time(_) => "time",
            Date => "date",
            DateTime(_) => "datetime",
            Timestamp(_) => "timestamp",
            Vector(_) => "vector",
            Geometry(of) => of.name(),
        })
    }
}

fn decode_known(mut text: &str) -> Option<DeclaredType> {
    use DeclaredType::*;
    let mut ends_with = |part: &str| text.strip_suffix(part).map(|before| text = before).is_some();
    let [zerofill, unsigned] = [ZEROFILL, UNSIGNED].map(&mut ends_with);
    let flags = NumberFlags { unsigned, zerofill };
    let (name, arguments) = match text.strip_suffix(')') {
        Some(open) => open.split_once('(')?,
        None => (text, ""),
    };
    let length = || arguments.parse::<u32>().ok();
    let digits = || if arguments.is_empty() { Some(0) } else { arguments.parse::<u8>().ok() };
    let pair = || {
        let (first, second) = arguments.split_once(',')?;
        Some((first.parse().ok()?, second.parse().ok()?))
    };
    let members = || Some(decode_members(arguments)).filter(|members| !members.is_empty());
    let size =
        |kind| SIZES.iter().find(|(_, own)| name.strip_suffix(kind) == Some(own)).map(|(size, _)| *size);
    Some(match name {
        "tinyint" if arguments == "1" && !unsigned => Bool,
        _ if let Some(&(bytes, _)) = INTEGERS.iter().find(|(_, own)| *own == name) => {
            Integer { bytes, unsigned, zerofill: if zerofill { Some(arguments.parse().ok()?) } else { None } }
        }
        "bit" => Bit(digits().filter(|bits| (1..=64).contains(bits))?),
        "decimal" => pair().map(|(precision, scale)| Decimal { precision, scale, flags })?,
        "float" => Float(pair(), flags),
        "double" => Double(pair(), flags),
        "char" => Char(length()?),
        "varchar" => Varchar(length()?),
        "binary" => Binary(length()?),
        "varbinary" => Varbinary(length()?),
        "enum" => Enum(members()?),
        "set" => Set(members()?),
        "json" => Json,
        "year" => Year,
        "time" => Time(digits()?),
        "date" => Date,
        "datetime" => DateTime(digits()?),
        "timestamp" => Timestamp(digits()?),
        "vector" => Vector(length().filter(|dimensions| dimensions.checked_mul(4).is_some())?),
        _ => size("text")
            .map(Text)
            .or(size("blob").map(Blob))
            .or(GeometryType::from_name(name).map(Geometry))?,
    })
}

/// The quoted members at the start of a text.
fn decode_members(mut rest: &str) -> Vec<String> {
    let mut members = Vec::new();
    while let Some(quoted) = rest.strip_prefix('\'') {
        let mut member = String::new();
        rest = quoted;
        while let Some((part, behind)) = rest.split_once('\'') {
            member += part;
            rest = behind;
            let Some(more) = rest.strip_prefix('\'') else { break };
            member.push('\'');
            rest = more;
        }
        members.push(member);
        rest = rest.strip_prefix(',').unwrap_or_default();
    }
    members
}

impl fmt::Display for NumberFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", when(self.unsigned, UNSIGNED), when(self.zerofill, ZEROFILL))
    }
}

/// The type as SHOW CREATE TABLE writes it; nothing for [`DeclaredType::Native`].
impl fmt::Display for DeclaredType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use DeclaredType::*;
        let list = |members: &[String]| {
            members
                .iter()
                .map(|member| format!("'{}'", member.replace('\'', "''")))
                .collect::<Vec<_>>()
                .join(",")
        };
        f.write_str(&self.keyword())?;
        match *self {
            Bool => f.write_str("(1)"),
            Integer { unsigned, zerofill, .. } => {
                let width = zerofill.map(|width| format!("({width})")).unwrap_or_default();
                write!(f, "{width}{}", NumberFlags { unsigned, zerofill: zerofill.is_some() })
            }
            Decimal { precision, scale, flags }
            | Float(Some((precision, scale)), flags)
            | Double(Some((precision, scale)), flags) => write!(f, "({precision},{scale}){flags}"),
            Float(None, flags) | Double(None, flags) => write!(f, "{flags}"),
            Time(0) | DateTime(0) | Timestamp(0) => Ok(()),
            Bit(digits) | Time(digits) | DateTime(digits) | Timestamp(digits) => write!(f, "({digits})"),
            Char(length) | Varchar(length) | Binary(length) | Varbinary(length) | Vector(length) => {
                write!(f, "({length})")
            }
            Enum(ref members) | Set(ref members) => write!(f, "({})", list(members)),
            Native | Text(_) | Blob(_) | Json | Year | Date | Geometry(_) => Ok(()),
            Unknown(ref text) => f.write_str(text),
        }
    }
}

impl<C> Encode<C> for DeclaredType {
    fn encode<W: encode::Write>(
        &self,
        out: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        out.str(&self.to_string()).map(drop)
    }
}

impl<'b, C> Decode<'b, C> for DeclaredType {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<DeclaredType, decode::Error> {
        decoder.str().map(DeclaredType::named)
    }
}
