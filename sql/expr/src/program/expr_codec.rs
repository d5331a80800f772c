//! The encoding of expressions and types. Operators are encoded by their position in the tables below, so new
//! ones go at the end. Functions are encoded by name.
//!
//! A collation is written as its number. The two accent-sensitive ones are the exception: they are written as number 1,
//! and the operand beside them is wrapped in one or two *marks*. A mark is a binary sort key, which changes no value.

use twofold_proto::{
    row::collation::Collation,
    wire::{Malformed, Reader, Writer},
};

use super::{call_codec, cost::DEPTH_MAX};
use crate::{
    codec::{put_bytes, put_datum, put_length, read_datum, read_text},
    expression::{Binary, Conversion, Function, Unary, tree::Expr},
    types::SqlType,
};

/// Stands for anything that has no encoding. Decoding refuses it.
const INVALID: u8 = u8::MAX;

const UNARY: [Unary; 6] =
    [Unary::Not, Unary::Negate, Unary::BitNot, Unary::IsNull, Unary::IsTrue, Unary::IsFalse];

pub(super) const BINARY: [Binary; 19] = {
    use Binary::*;
    [
        Add,
        Subtract,
        Multiply,
        Divide,
        IntegerDivide,
        Remainder,
        BitOr,
        BitAnd,
        BitXor,
        ShiftLeft,
        ShiftRight,
        Equal,
        NotEqual,
        Less,
        LessOrEqual,
        Greater,
        GreaterOrEqual,
        NullSafeEqual,
        Xor,
    ]
};

/// The collations that are written with no, one and two marks.
const MARKED: [Collation; 3] = [Collation::ContractingAiCi, Collation::AsCi, Collation::AsCs];

/// The number of marks that a collation is written with.
#[inline]
pub(crate) fn marks(collation: Collation) -> usize {
    match collation {
        Collation::AsCi => 1,
        Collation::AsCs => 2,
        _ => 0,
    }
}

/// Removes the marks from an operand, and returns the collation that they make of `written`.
pub(crate) fn take_marks(operand: &mut Expr, written: Collation) -> Collation {
    let mut marks = 0;
    while written == Collation::ContractingAiCi
        && marks + 1 < MARKED.len()
        && let Expr::SortKey(inner, Collation::Binary) = operand
    {
        (*operand, marks) = (std::mem::replace(&mut **inner, Expr::NULL), marks + 1);
    }
    if marks == 0 { written } else { MARKED[marks] }
}

/// Appends an operand with the marks of a collation.
pub(super) fn put_marked(operand: &Expr, collation: Collation, out: &mut Vec<u8>) {
    (0..marks(collation)).for_each(|_| out.put_u8(SORT_KEY));
    put_expr(operand, out);
    (0..marks(collation)).for_each(|_| put_collation(Collation::Binary, out));
}

pub(super) fn put_collation(collation: Collation, out: &mut Vec<u8>) {
    out.put_u8(if marks(collation) > 0 { Collation::ContractingAiCi } else { collation }.number());
}

/// Reads a collation, and removes its marks from the operand.
pub(super) fn read_collation(
    operand: Option<&mut Expr>,
    reader: &mut Reader<'_>,
) -> Result<Collation, Malformed> {
    match read_choice(&Collation::ALL, reader)? {
        written if marks(written) > 0 => Err(Malformed("program: unknown tag")),
        written => Ok(operand.map_or(written, |operand| take_marks(operand, written))),
    }
}

pub(super) fn put_choice<T: PartialEq>(choices: &[T], value: T, out: &mut Vec<u8>) {
    out.put_u8(choices.iter().position(|choice| *choice == value).map_or(INVALID, |index| index as u8));
}

pub(super) fn read_choice<T: Copy>(choices: &[T], reader: &mut Reader<'_>) -> Result<T, Malformed> {
    choices.get(usize::from(reader.u8()?)).copied().ok_or(Malformed("program: unknown tag"))
}

pub(super) fn read_flag(reader: &mut Reader<'_>) -> Result<bool, Malformed> {
    read_choice(&[false, true], reader)
}

pub(super) fn put_list<T>(items: &[T], out: &mut Vec<u8>, put: impl Fn(&T, &mut Vec<u8>)) {
    put_length(items.len(), out);
    items.iter().for_each(|item| put(item, out));
}

/// A long list grows as items are read, so a false length allocates little.
pub(super) fn read_list<'a, T>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    const RESERVED_ITEMS_MAX: u32 = 32;
    let length = reader.varint()?;
    let mut items = Vec::with_capacity(length.min(RESERVED_ITEMS_MAX) as usize);
    for _ in 0..length {
        items.push(read(reader)?);
    }
    Ok(items)
}

pub(super) fn put_option<T>(item: Option<T>, out: &mut Vec<u8>, put: impl Fn(T, &mut Vec<u8>)) {
    out.put_u8(item.is_some().into());
    if let Some(item) = item {
        put(item, out);
    }
}

pub(super) fn read_option<'a, T>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    read_flag(reader)?.then(|| read(reader)).transpose()
}

/// A type is a tag and one number.
pub(super) fn put_type(sql_type: SqlType, out: &mut Vec<u8>) {
    use SqlType::*;
    let (tag, number) = match sql_type {
        Null => (0, 0),
        Bool => (1, 0),
        Integer { bytes, unsigned: false } => (2, bytes.into()),
        Integer { bytes, unsigned: true } => (3, bytes.into()),
        Decimal { precision, scale } => (4, u32::from(scale) << 8 | u32::from(precision)),
        Float => (5, 0),
        Double => (6, 0),
        Char(length) => (7, length),
        Varchar(length) => (8, length),
        Text(length) => (9, length),
        Binary(length) => (10, length),
        Varbinary(length) => (11, length),
        Blob(length) => (12, length),
        Enum(length) => (13, length),
        Json => (14, 0),
        Year => (15, 0),
        // Only the API node formats a BIT.
        Bit(_) => (3, 8),
        Time(digits) => (16, digits.into()),
        Date => (17, 0),
        DateTime(digits) => (18, digits.into()),
        Timestamp(digits) => (19, digits.into()),
    };
    out.put_u8(tag);
    out.put_varint(number);
}

pub(super) fn read_type(reader: &mut Reader<'_>) -> Result<SqlType, Malformed> {
    use SqlType::*;
    Ok(match (reader.u8()?, reader.varint()?) {
        (0, 0) => Null,
        (1, 0) => Bool,
        (tag @ (2 | 3), bytes @ ..=0xff) => Integer { bytes: bytes as u8, unsigned: tag == 3 },
        (4, both @ ..=0xffff) => Decimal { precision: both as u8, scale: (both >> 8) as u8 },
        (5, 0) => Float,
        (6, 0) => Double,
        (7, length) => Char(length),
        (8, length) => Varchar(length),
        (9, length) => Text(length),
        (10, length) => Binary(length),
        (11, length) => Varbinary(length),
        (12, length) => Blob(length),
        (13, length) => Enum(length),
        (14, 0) => Json,
        (15, 0) => Year,
        (16, digits @ ..=0xff) => Time(digits as u8),
        (17, 0) => Date,
        (18, digits @ ..=0xff) => DateTime(digits as u8),
        (19, digits @ ..=0xff) => Timestamp(digits as u8),
        _ => return Err(Malformed("program: unknown type")),
    })
}

fn put_conversion(conversion: Conversion, out: &mut Vec<u8>) {
    use Conversion::*;
    let mut typed = |tag: u8, sql_type: SqlType| {
        out.put_u8(tag);
        put_type(sql_type, out);
    };
    match conversion {
        Declare(sql_type) => typed(0, sql_type),
        Widen(sql_type) => typed(1, sql_type),
        Render(sql_type) => typed(2, sql_type),
        ColumnConstant(sql_type) => typed(3, sql_type),
        JsonKey(sql_type) => typed(4, sql_type),
        HexLiteral { unsigned } => out.put(&[5, unsigned.into()]),
        RenderUnpadded(digits) => out.put(&[6, digits]),
        OnDay(day) => {
            out.put_u8(7);
            out.put_u32(day as u32);
        }
        HexNumber => out.put_u8(8),
        Decode => out.put_u8(9),
        Double => out.put_u8(10),
        Exact => out.put_u8(11),
        DateTime => out.put_u8(12),
        DateTimeOrZero => out.put_u8(13),
        DateConstant => out.put_u8(14),
        JsonScalar => out.put_u8(15),
        JsonString => out.put_u8(16),
        Store(sql_type) => typed(17, sql_type),
    }
}

fn read_conversion(reader: &mut Reader<'_>) -> Result<Conversion, Malformed> {
    use Conversion::*;
    Ok(match reader.u8()? {
        0 => Declare(read_type(reader)?),
        1 => Widen(read_type(reader)?),
        2 => Render(read_type(reader)?),
        3 => ColumnConstant(read_type(reader)?),
        4 => JsonKey(read_type(reader)?),
        5 => HexLiteral { unsigned: read_flag(reader)? },
        6 => RenderUnpadded(reader.u8()?),
        7 => OnDay(reader.u32()? as i32),
        8 => HexNumber,
        9 => Decode,
        10 => Double,
        11 => Exact,
        12 => DateTime,
        13 => DateTimeOrZero,
        14 => DateConstant,
        15 => JsonScalar,
        16 => JsonString,
        17 => Store(read_type(reader)?),
        _ => return Err(Malformed("program: unknown conversion")),
    })
}

const CONSTANT: u8 = 0;
const COLUMN: u8 = 1;
const UNARY_OPERATOR: u8 = 2;
const BINARY_OPERATOR: u8 = 3;
const ALL: u8 = 4;
const ANY: u8 = 5;
const IN: u8 = 6;
const BETWEEN: u8 = 7;
const LIKE: u8 = 8;
const CASE: u8 = 9;
const CAST: u8 = 10;
const CALL: u8 = 11;
const COLLATED: u8 = 12;
const SORT_KEY: u8 = 13;
const CONVERT: u8 = 14;

pub(super) fn put_exprs(exprs: &[Expr], out: &mut Vec<u8>) {
    put_list(exprs, out, put_expr);
}

/// An expression is a tag, the operands whose number is fixed, and the remaining fields.
pub(super) fn put_expr(expr: &Expr, out: &mut Vec<u8>) {
    let mut start = |tag: u8, operands: &[&Expr]| {
        out.put_u8(tag);
        operands.iter().for_each(|operand| put_expr(operand, out));
    };
    match expr {
        Expr::Constant(value, sql_type) => {
            start(CONSTANT, &[]);
            put_datum(value, out);
            put_type(*sql_type, out);
        }
        Expr::Column(index, sql_type) => {
            start(COLUMN, &[]);
            put_length(*index, out);
            put_type(*sql_type, out);
        }
        Expr::Unary(operator, inner) => {
            start(UNARY_OPERATOR, &[inner]);
            put_choice(&UNARY, *operator, out);
        }
        Expr::Binary(operator, left, right) => {
            start(BINARY_OPERATOR, &[left, right]);
            put_choice(&BINARY, *operator, out);
        }
        Expr::All(list) => {
            start(ALL, &[]);
            put_exprs(list, out);
        }
        Expr::Any(list) => {
            start(ANY, &[]);
            put_exprs(list, out);
        }
        Expr::In(of, list) => {
            start(IN, &[of]);
            put_exprs(list, out);
        }
        Expr::Between(of, bounds) => start(BETWEEN, &[of, &bounds.0, &bounds.1]),
        Expr::Like(of, pattern, escape) => {
            start(LIKE, &[of, pattern]);
            put_option(*escape, out, |escape, out| out.put_varint(escape.into()));
        }
        Expr::Case(operand, cases, otherwise) => {
            start(CASE, &[]);
            put_option(operand.as_deref(), out, put_expr);
            put_list(cases, out, |(when, then), out| {
                [when, then].into_iter().for_each(|expr| put_expr(expr, out))
            });
            put_option(otherwise.as_deref(), out, put_expr);
        }
        Expr::Cast(inner, sql_type) => {
            start(CAST, &[inner]);
            put_type(*sql_type, out);
        }
        Expr::Call(function, arguments) if !function.is_newer() => {
            start(CALL, &[]);
            put_bytes(super::call_codec::encoded_name(*function).as_bytes(), out);
            put_exprs(arguments, out);
        }
        Expr::Call(..) | Expr::Awaited(..) | Expr::Declared(..) => {
            put_expr(&Expr::Call(Function::Stored, call_codec::flattened(expr)), out);
        }
        Expr::Collated(inner, collation) | Expr::SortKey(inner, collation) => {
            start(if matches!(expr, Expr::Collated(..)) { COLLATED } else { SORT_KEY }, &[]);
            put_marked(inner, *collation, out);
            put_collation(*collation, out);
        }
        Expr::Convert(inner, conversion) => {
            start(CONVERT, &[inner]);
            put_conversion(*conversion, out);
        }
        _ => out.put_u8(INVALID),
    }
}

pub(super) fn read_exprs(reader: &mut Reader<'_>) -> Result<Vec<Expr>, Malformed> {
    read_list(reader, read_expr)
}

pub(super) fn read_expr(reader: &mut Reader<'_>) -> Result<Expr, Malformed> {
    read_nested(reader, DEPTH_MAX)
}

/// Reads an expression of at most this many levels.
pub(super) fn read_nested(reader: &mut Reader<'_>, levels: usize) -> Result<Expr, Malformed> {
    if levels == 0 {
        return Err(Malformed("program: an expression is nested too deeply"));
    }
    let child = |reader: &mut Reader<'_>| read_nested(reader, levels - 1);
    let boxed = |reader: &mut Reader<'_>| child(reader).map(Box::new);
    let escape =
        |reader: &mut Reader<'_>| char::from_u32(reader.varint()?).ok_or(Malformed("program: escape"));
    Ok(match reader.u8()? {
        CONSTANT => Expr::Constant(read_datum(reader)?, read_type(reader)?),
        COLUMN => Expr::Column(reader.varint()? as usize, read_type(reader)?),
        UNARY_OPERATOR => {
            let inner = boxed(reader)?;
            Expr::Unary(read_choice(&UNARY, reader)?, inner)
        }
        BINARY_OPERATOR => {
            let (left, right) = (boxed(reader)?, boxed(reader)?);
            Expr::Binary(read_choice(&BINARY, reader)?, left, right)
        }
        ALL => Expr::All(read_list(reader, child)?),
        ANY => Expr::any(read_list(reader, child)?),
        IN => Expr::In(boxed(reader)?, read_list(reader, child)?.into()),
        BETWEEN => Expr::Between(boxed(reader)?, Box::new((child(reader)?, child(reader)?))),
        LIKE => Expr::Like(boxed(reader)?, boxed(reader)?, read_option(reader, escape)?),
        CASE => Expr::Case(
            read_option(reader, boxed)?,
            read_list(reader, |reader| Ok((child(reader)?, child(reader)?)))?,
            read_option(reader, boxed)?,
        ),
        CAST => Expr::Cast(boxed(reader)?, read_type(reader)?),
        CALL => {
            let function = super::call_codec::decoded_name(read_text(reader)?)
                .ok_or(Malformed("program: unknown function"))?;
            let arguments = read_list(reader, child)?;
            if function == Function::Stored {
                call_codec::restored(arguments)
            } else {
                Expr::Call(function, arguments)
            }
        }
        tag @ (COLLATED | SORT_KEY) => {
            let mut inner = boxed(reader)?;
            let collation = read_collation(Some(&mut inner), reader)?;
            if tag == COLLATED { Expr::Collated(inner, collation) } else { Expr::SortKey(inner, collation) }
        }
        CONVERT => Expr::Convert(boxed(reader)?, read_conversion(reader)?),
        _ => return Err(Malformed("program: unknown expression")),
    })
}
