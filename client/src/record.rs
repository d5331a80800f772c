//! Structs whose fields are columns. The hidden items are for the derive macro.
//!
//! An integer field of exactly its column's type is *direct*: it is copied from and to a fixed offset in the row's body.
//! Every other field is converted through a [`ValueRef`].

use twofold_proto::{
    catalog::{Column, schema::ColumnType},
    row::{
        RowRef,
        value::{Value, ValueRef},
    },
    wire::Reader,
};

use crate::Row;

/// The offset of a field that is not direct. No body is this long.
pub(crate) const INDIRECT: u32 = u32::MAX;

/// The offsets at which a [`Window`] can have a value. It is a power of two.
pub(crate) const WINDOW_OFFSETS: usize = 1024;

/// A copy of a row's integers. Its size is constant, so reading one needs no bounds check.
pub type Window = [u8; WINDOW_OFFSETS + size_of::<u64>()];

/// A struct whose fields are columns of a table. Implement it with `#[derive(Record)]`, and use it with a
/// [`TypedTable`](crate::TypedTable).
///
/// A field has the name of its column, unless `#[twofold(column = "name")]` gives another. Its type is a [`Field`].
///
/// ```
/// #[derive(twofold_client::Record)]
/// struct Account {
///     id: u64,
///     balance: i64,
///     #[twofold(column = "owner_name")]
///     owner: Option<String>,
/// }
/// ```
pub trait Record: Sized {
    #[doc(hidden)]
    const FIELDS: &'static [FieldType];

    #[doc(hidden)]
    fn decode(source: &mut Source<'_, '_>) -> Option<Self>;

    /// Like `decode`, but reads every integer field at its offset in the window.
    #[doc(hidden)]
    fn decode_window(window: &Window, offsets: &[u16], source: &mut Source<'_, '_>) -> Option<Self>;

    #[doc(hidden)]
    fn value(&self, position: usize) -> ValueRef<'_>;

    /// Writes the direct fields.
    #[doc(hidden)]
    fn write_direct(&self, body: &mut [u8], offsets: &[u32]);
}

/// The type of a [`Record`]'s field. It must be able to hold every value of its column.
///
/// | Field | Columns |
/// |---|---|
/// | An integer | Integers, dates and times whose range it contains |
/// | `f32`, `f64` | `F32`; `F32` and `F64` |
/// | `bool`, `String`, `Vec<u8>` | `Bool`, `Text`, `Binary` |
/// | `Option<T>` | Those of `T`, also if they are nullable |
/// | [`Value`] | All |
///
/// Values have their stored form: a DATE is a number of days, and a short DECIMAL is an integer without its decimal point.
pub trait Field: Sized {
    /// Whether the type can hold NULL.
    const IS_NULLABLE: bool = false;

    /// Whether it is an integer of this width in bytes and signedness.
    #[doc(hidden)]
    const INTEGER: Option<(usize, bool)> = None;

    /// Whether the type suits columns of this type.
    fn accepts(column_type: ColumnType) -> bool;

    /// Converts a column's value. If this returns `None`, the read fails.
    fn from_value(value: ValueRef<'_>) -> Option<Self>;

    /// The value to store.
    fn to_value(&self) -> ValueRef<'_>;

    /// Reads a direct field. Returns `None` if the offset is beyond the body.
    #[doc(hidden)]
    #[inline(always)]
    fn read_at(_body: &[u8], _offset: u32) -> Option<Self> {
        None
    }

    /// Reads an integer field. Returns `None` for any other type.
    #[doc(hidden)]
    #[inline(always)]
    fn read_window(_window: &Window, _offset: u16) -> Option<Self> {
        None
    }

    /// Writes a direct field, unless the offset is beyond the body.
    #[doc(hidden)]
    #[inline(always)]
    fn write_at(&self, _body: &mut [u8], _offset: u32) {}
}

/// The width in bytes and the signedness of a type that is stored as an integer.
pub(crate) fn integer_of(column_type: ColumnType) -> Option<(usize, bool)> {
    use ColumnType::*;
    let is_signed = match column_type {
        I8 | I16 | I32 | I64 | Date | DateTime | Timestamp => true,
        U8 | U16 | U32 | U64 => false,
        Bool | F32 | F64 | Text { .. } | Binary { .. } => return None,
    };
    Some((column_type.width()?, is_signed))
}

macro_rules! integer_fields {
    ($($integer:ty),*) => {$(
        impl Field for $integer {
            const INTEGER: Option<(usize, bool)> = Some((size_of::<$integer>(), <$integer>::MIN != 0));

            fn accepts(column_type: ColumnType) -> bool {
                let (own_width, is_own_signed) = (size_of::<$integer>(), <$integer>::MIN != 0);
                integer_of(column_type).is_some_and(|(width, is_signed)| match is_signed == is_own_signed {
                    true => width <= own_width,
                    false => is_own_signed && width < own_width,
                })
            }

            #[inline]
            fn from_value(value: ValueRef<'_>) -> Option<Self> {
                value.as_integer()?.try_into().ok()
            }

            #[inline]
            fn to_value(&self) -> ValueRef<'_> {
                (*self).into()
            }

            #[inline(always)]
            fn read_at(body: &[u8], offset: u32) -> Option<Self> {
                let bytes = body.get(offset as usize..(offset as usize).wrapping_add(size_of::<Self>()))?;
                bytes.try_into().ok().map(Self::from_le_bytes)
            }

            #[inline(always)]
            fn read_window(window: &Window, offset: u16) -> Option<Self> {
                window[usize::from(offset) % WINDOW_OFFSETS..].first_chunk().copied().map(Self::from_le_bytes)
            }

            #[inline(always)]
            fn write_at(&self, body: &mut [u8], offset: u32) {
                if let Some(bytes) = body.get_mut(offset as usize..(offset as usize).wrapping_add(size_of::<Self>())) {
                    bytes.copy_from_slice(&self.to_le_bytes());
                }
            }
        }
    )*};
}

integer_fields!(i8, i16, i32, i64, u8, u16, u32, u64);

macro_rules! other_fields {
    ($($field:ty: $columns:pat, $variant:ident($value:ident) => $read:expr, |$own:ident| $written:expr;)*) => {$(
        impl Field for $field {
            fn accepts(column_type: ColumnType) -> bool {
                matches!(column_type, $columns)
            }

            #[inline]
            fn from_value(value: ValueRef<'_>) -> Option<Self> {
                if let ValueRef::$variant($value) = value { Some($read) } else { None }
            }

            #[inline]
            fn to_value(&self) -> ValueRef<'_> {
                let $own = self;
                $written.into()
            }
        }
    )*};
}

other_fields! {
    bool: ColumnType::Bool, Bool(value) => value, |own| *own;
    f32: ColumnType::F32, Float(value) => value as f32, |own| *own;
    f64: ColumnType::F32 | ColumnType::F64, Float(value) => value, |own| *own;
    String: ColumnType::Text { .. }, Text(text) => text.into_owned(), |own| own.as_str();
    Vec<u8>: ColumnType::Binary { .. }, Binary(bytes) => bytes.into_owned(), |own| own.as_slice();
}

impl<T: Field> Field for Option<T> {
    const IS_NULLABLE: bool = true;

    fn accepts(column_type: ColumnType) -> bool {
        T::accepts(column_type)
    }

    #[inline]
    fn from_value(value: ValueRef<'_>) -> Option<Self> {
        if value.is_null() { Some(None) } else { T::from_value(value).map(Some) }
    }

    #[inline]
    fn to_value(&self) -> ValueRef<'_> {
        self.as_ref().map_or(ValueRef::Null, T::to_value)
    }
}

impl Field for Value {
    const IS_NULLABLE: bool = true;

    fn accepts(_: ColumnType) -> bool {
        true
    }

    fn from_value(value: ValueRef<'_>) -> Option<Self> {
        Some(value.into_owned())
    }

    fn to_value(&self) -> ValueRef<'_> {
        self.borrowed()
    }
}

/// A field of a record.
#[derive(Clone, Copy, Debug)]
pub struct FieldType {
    pub(crate) column: &'static str,
    pub(crate) integer: Option<(usize, bool)>,
    is_nullable: bool,
    accepts: fn(ColumnType) -> bool,
    type_name: fn() -> &'static str,
}

impl FieldType {
    /// A field of type `T` for the column with this name.
    pub const fn of<T: Field>(column: &'static str) -> FieldType {
        let (accepts, type_name) = (T::accepts, std::any::type_name::<T>);
        FieldType { column, integer: T::INTEGER, is_nullable: T::IS_NULLABLE, accepts, type_name }
    }

    /// Why the field cannot hold the values of a column, if so.
    pub(crate) fn mismatch(&self, column: &Column) -> Option<String> {
        let name = (self.type_name)();
        if !(self.accepts)(column.column_type) {
            return Some(format!(
                "has the type {:?}, which a field of type {name} cannot hold",
                column.column_type
            ));
        }
        (column.nullable && !self.is_nullable)
            .then(|| format!("is nullable, so its field must be an Option<{name}>"))
    }
}

/// The row that a record is decoded from. Fields are read in their order.
#[derive(Debug)]
pub struct Source<'s, 'a> {
    /// Empty unless the offsets apply to the row.
    pub(crate) body: &'a [u8],
    pub(crate) offsets: &'s [u32],
    pub(crate) values: Values<'s, 'a>,
    /// The field whose value its type has refused.
    pub(crate) refused: Option<usize>,
}

#[derive(Debug)]
pub(crate) enum Values<'s, 'a> {
    /// A whole row, and the column of each field.
    Whole(RowRef<'a>, &'s [u16]),
    /// The encoded value of each field.
    Projected(Reader<'a>),
    /// The value of each field.
    Decoded(&'a [Value]),
    /// A row that has the fields' columns among others.
    Named(&'a Row, &'s [FieldType]),
}

impl<'s, 'a> Source<'s, 'a> {
    /// The body, and the offset in it of each of the `N` fields.
    #[inline(always)]
    pub fn direct<const N: usize>(&self) -> Option<(&'a [u8], &'s [u32; N])> {
        Some((self.body, self.offsets.try_into().ok()?))
    }

    /// Reads a field that is not direct.
    #[inline(never)]
    pub fn field<T: Field>(&mut self, position: usize) -> Option<T> {
        let value = match &mut self.values {
            Values::Whole(row, columns) => row.get(columns[position]).ok()?,
            Values::Projected(reader) => ValueRef::parse(reader).ok()?,
            Values::Decoded(values) => values[position].borrowed(),
            Values::Named(row, fields) => row.get(fields[position].column)?.borrowed(),
        };
        let field = T::from_value(value);
        if field.is_none() {
            self.refused = Some(position);
        }
        field
    }
}
