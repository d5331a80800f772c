//! The types that SQL can declare for a column.

/// A column's type in SQL. It says more than [`ColumnType`](crate::catalog::schema::ColumnType), which only tells how values are stored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum DeclaredType {
    /// None, because another frontend has created the column.
    #[default]
    Native,
    /// BOOL, which is TINYINT(1).
    Bool,
    /// TINYINT to BIGINT.
    Integer {
        /// 1, 2, 3, 4 or 8.
        bytes: u8,
        /// UNSIGNED.
        unsigned: bool,
        /// The display width, if it has ZEROFILL.
        zerofill: Option<u8>,
    },
    /// BIT, with the number of bits.
    Bit(u8),
    /// DECIMAL.
    Decimal {
        /// The number of digits.
        precision: u8,
        /// The number of those that follow the point.
        scale: u8,
        /// UNSIGNED and ZEROFILL.
        flags: NumberFlags,
    },
    /// FLOAT, with M and D of FLOAT(M,D).
    Float(Option<(u8, u8)>, NumberFlags),
    /// DOUBLE, likewise.
    Double(Option<(u8, u8)>, NumberFlags),
    /// CHAR, with its length in characters.
    Char(u32),
    /// VARCHAR, with its length in characters.
    Varchar(u32),
    /// TINYTEXT to LONGTEXT.
    Text(LongSize),
    /// BINARY, with its length in bytes.
    Binary(u32),
    /// VARBINARY, with its length in bytes.
    Varbinary(u32),
    /// TINYBLOB to LONGBLOB.
    Blob(LongSize),
    /// ENUM, with at least one member.
    Enum(Vec<String>),
    /// SET, with at least one member.
    Set(Vec<String>),
    /// JSON.
    Json,
    /// YEAR.
    Year,
    /// TIME, with the digits of its fraction.
    Time(u8),
    /// DATE.
    Date,
    /// DATETIME, with the digits of its fraction.
    DateTime(u8),
    /// TIMESTAMP, with the digits of its fraction.
    Timestamp(u8),
    /// VECTOR, with its dimensions.
    Vector(u32),
    /// A spatial type.
    Geometry(GeometryType),
    /// Text that names no type of this release. SQL treats the column like a native one.
    Unknown(String),
}

impl DeclaredType {
    /// The members of an ENUM or SET. Other types have none.
    pub fn members(&self) -> &[String] {
        if let DeclaredType::Enum(members) | DeclaredType::Set(members) = self { members } else { &[] }
    }

    /// Whether it is a type that SQL knows.
    pub fn is_sql(&self) -> bool {
        !matches!(self, DeclaredType::Native | DeclaredType::Unknown(_))
    }
}

/// The attributes of a DECIMAL, FLOAT or DOUBLE.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NumberFlags {
    /// UNSIGNED.
    pub unsigned: bool,
    /// ZEROFILL.
    pub zerofill: bool,
}

/// The four sizes of TEXT and BLOB.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
#[expect(missing_docs, reason = "the names are SQL's")]
pub enum LongSize {
    Tiny = 0xff,
    Plain = 0xffff,
    Medium = 0xff_ffff,
    Long = u32::MAX,
}

impl LongSize {
    /// The smallest size that holds this many bytes.
    pub fn holding(bytes: u32) -> LongSize {
        let smaller = [LongSize::Tiny, LongSize::Plain, LongSize::Medium];
        smaller.into_iter().find(|size| bytes <= size.bytes()).unwrap_or(LongSize::Long)
    }

    /// The most bytes of a value in MySQL.
    pub fn bytes(self) -> u32 {
        self as u32
    }
}

/// The spatial types, in the order of their numbers in well-known binary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are SQL's")]
pub enum GeometryType {
    Geometry,
    Point,
    LineString,
    Polygon,
    MultiPoint,
    MultiLineString,
    MultiPolygon,
    Collection,
}

impl GeometryType {
    /// All of them, by their numbers.
    pub const ALL: [GeometryType; 8] = {
        use GeometryType::*;
        [Geometry, Point, LineString, Polygon, MultiPoint, MultiLineString, MultiPolygon, Collection]
    };

    /// Its name in SQL, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            GeometryType::Geometry => "geometry",
            GeometryType::Point => "point",
            GeometryType::LineString => "linestring",
            GeometryType::Polygon => "polygon",
            GeometryType::MultiPoint => "multipoint",
            GeometryType::MultiLineString => "multilinestring",
            GeometryType::MultiPolygon => "multipolygon",
            GeometryType::Collection => "geomcollection",
        }
    }

    /// The reverse of [`GeometryType::name`].
    pub fn from_name(name: &str) -> Option<GeometryType> {
        GeometryType::ALL.into_iter().find(|of| of.name() == name)
    }
}
