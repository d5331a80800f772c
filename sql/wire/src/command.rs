//! What a client asks, and the values of a prepared statement's placeholders.

use super::packet::{Payload, malformed};
use twofold_expr::{
    charset::Charset,
    decimal::Decimal,
    error::{SqlError, codes},
    kind::Kind,
    temporal,
    value::Datum,
    wide::Wide,
};

/// A command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command<'a> {
    /// Ends the connection, without an answer.
    Quit,
    /// Uses this database.
    InitDb(&'a [u8]),
    /// Runs one or more statements.
    Query(&'a [u8]),
    /// Ends a connection.
    Kill(u32),
    /// Asks for the columns of a table.
    FieldList {
        /// The table.
        table: &'a [u8],
        /// What they are like; empty for all.
        pattern: &'a [u8],
    },
    /// Asks whether the server is there.
    Ping,
    /// Asks for figures in one line of text.
    Statistics,
    /// Begins anew as another user: the rest of it.
    ChangeUser(&'a [u8]),
    /// Begins anew as the same user.
    ResetConnection,
    /// Allows several statements in a query (0), or not (1).
    SetOption(u16),
    /// Prepares a statement.
    Prepare(&'a [u8]),
    /// Runs a prepared statement with these values, for [`Parameters::read_in`].
    Execute {
        /// The statement.
        statement: u32,
        /// The values.
        values: &'a [u8],
    },
    /// The same, but the rows wait for [`Command::Fetch`].
    OpenCursor {
        /// The statement.
        statement: u32,
        /// The values.
        values: &'a [u8],
    },
    /// Asks for the next rows of a statement's cursor.
    Fetch {
        /// The statement.
        statement: u32,
        /// How many at most.
        rows: u32,
    },
    /// Adds to the value of a placeholder.
    SendLongData {
        /// The statement.
        statement: u32,
        /// The placeholder.
        parameter: u16,
        /// What to add.
        data: &'a [u8],
    },
    /// Forgets a prepared statement, without an answer.
    CloseStatement(u32),
    /// Forgets the values that were added to.
    ResetStatement(u32),
}

impl<'a> Command<'a> {
    /// Reads a payload.
    ///
    /// # Errors
    /// 1235 for commands that are not supported, by their names; 1047 for those that there are not; 1835 for what is cut short.
    pub fn parse(payload: &'a [u8]) -> Result<Command<'a>, SqlError> {
        let mut rest = Payload(payload);
        let refused = |name: &str| Err(SqlError::not_supported(format_args!("command {name}")));
        Ok(match rest.u8()? {
            0x01 => Command::Quit,
            0x02 => Command::InitDb(rest.rest()),
            0x03 => Command::Query(rest.rest()),
            0x04 => Command::FieldList { table: rest.until_zero(), pattern: rest.rest() },
            0x09 => Command::Statistics,
            0x0a => return refused("COM_PROCESS_INFO"),
            0x0c => Command::Kill(rest.u32()?),
            0x0d => return refused("COM_DEBUG"),
            0x0e => Command::Ping,
            0x11 => Command::ChangeUser(rest.rest()),
            0x12 => return refused("COM_BINLOG_DUMP"),
            0x16 => Command::Prepare(rest.rest()),
            0x17 => {
                let (statement, flags, _iterations) = (rest.u32()?, rest.u8()?, rest.u32()?);
                match flags & 1 {
                    0 => Command::Execute { statement, values: rest.rest() },
                    _ => Command::OpenCursor { statement, values: rest.rest() },
                }
            }
            0x18 => {
                let (statement, parameter) = (rest.u32()?, rest.u16()?);
                Command::SendLongData { statement, parameter, data: rest.rest() }
            }
            0x19 => Command::CloseStatement(rest.u32()?),
            0x1a => Command::ResetStatement(rest.u32()?),
            0x1b => Command::SetOption(rest.u16()?),
            0x1c => Command::Fetch { statement: rest.u32()?, rows: rest.u32()? },
            0x1f => Command::ResetConnection,
            other => {
                let text = format!("Unknown command 0x{other:02x}");
                return Err(SqlError::new(codes::UNKNOWN_COMMAND, text));
            }
        })
    }
}

/// What is known of a prepared statement's placeholders between its executions.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    /// Their types as they were sent last: a client may leave them out when they stay.
    types: Vec<(u8, bool)>,
    /// Values that were sent ahead, by placeholder.
    long: Vec<Option<Vec<u8>>>,
    long_bytes: usize,
}

impl Parameters {
    /// Of so many placeholders.
    pub fn new(count: usize) -> Parameters {
        Parameters { types: Vec::new(), long: vec![None; count], long_bytes: 0 }
    }

    /// Adds to a value. All of a statement's may have `most` bytes.
    ///
    /// # Errors
    /// 1210 for a placeholder that there is not, 1153 for too many bytes.
    pub fn append(&mut self, parameter: u16, data: &[u8], most: usize) -> Result<(), SqlError> {
        let Some(long) = self.long.get_mut(usize::from(parameter)) else {
            let text = format!("Incorrect arguments to mysqld_stmt_send_long_data: placeholder {parameter}");
            return Err(SqlError::new(codes::WRONG_ARGUMENTS, text));
        };
        if self.long_bytes + data.len() > most {
            let text = format!("Long data values are bigger than 'max_allowed_packet' bytes ({most})");
            return Err(SqlError::new(codes::PACKET_TOO_LARGE, text));
        }
        self.long_bytes += data.len();
        long.get_or_insert_default().extend_from_slice(data);
        Ok(())
    }

    /// Bytes that were sent ahead.
    pub fn bytes(&self) -> usize {
        self.long_bytes
    }

    /// Forgets the values that were sent ahead.
    pub fn reset(&mut self) {
        self.long.fill(None);
        self.long_bytes = 0;
    }

    /// Reads the values of an execution; those sent ahead are used up. The client sends strings in this character set.
    ///
    /// # Errors
    /// 1835 for bytes that make no sense, 1292 for an invalid date, time or decimal, 1210 where types were never sent.
    pub fn read_in(&mut self, values: &[u8], charset: Charset) -> Result<Vec<Datum>, SqlError> {
        let count = self.long.len();
        let mut long = match self.long.iter().any(Option::is_some) {
            true => std::mem::replace(&mut self.long, vec![None; count]),
            false => Vec::new(),
        };
        self.long_bytes = 0;
        if count == 0 {
            return Ok(Vec::new());
        }
        let mut payload = Payload(values);
        let nulls = payload.bytes(count.div_ceil(8))?;
        if payload.u8()? == 1 {
            let types = payload.bytes(2 * count)?;
            self.types.clear();
            self.types
                .extend(types.as_chunks::<2>().0.iter().map(|&[kind, flags]| (kind, flags & 0x80 != 0)));
        }
        if self.types.len() != count {
            let text = "Incorrect arguments to mysqld_stmt_execute: types have never been sent";
            return Err(SqlError::new(codes::WRONG_ARGUMENTS, text));
        }
        let mut datums = Vec::with_capacity(count);
        for (index, &(kind, unsigned)) in self.types.iter().enumerate() {
            let null = nulls[index / 8] & 1 << (index % 8) != 0;
            datums.push(match long.get_mut(index).and_then(Option::take) {
                Some(bytes) => string(kind, &bytes, charset)?,
                None if null => Datum::Null,
                None => value(kind, unsigned, &mut payload, charset)?,
            });
        }
        Ok(datums)
    }
}

fn value(kind: u8, unsigned: bool, payload: &mut Payload<'_>, charset: Charset) -> Result<Datum, SqlError> {
    let integer = |signed: i64, bits: u32| {
        let mask = u64::MAX >> (64 - bits);
        if unsigned { Datum::UInt(signed as u64 & mask) } else { Datum::Int(signed) }
    };
    Ok(match Kind::from_wire(kind).ok_or_else(|| unknown(kind))? {
        Kind::Null => Datum::Null,
        Kind::Tiny => integer(i8::from_le_bytes(payload.array()?).into(), 8),
        Kind::Short | Kind::Year => integer(i16::from_le_bytes(payload.array()?).into(), 16),
        Kind::Long | Kind::Int24 => integer(i32::from_le_bytes(payload.array()?).into(), 32),
        Kind::LongLong => integer(i64::from_le_bytes(payload.array()?), 64),
        Kind::Float => finite(f32::from_le_bytes(payload.array()?).into())?,
        Kind::Double => finite(f64::from_le_bytes(payload.array()?))?,
        Kind::Date | Kind::DateTime | Kind::Timestamp => date_time(kind, payload)?,
        Kind::Time => span(payload)?,
        Kind::NewDecimal | Kind::VarString | Kind::String | Kind::Blob | Kind::Json | Kind::Bit => {
            string(kind, payload.string()?, charset)?
        }
    })
}

fn finite(value: f64) -> Result<Datum, SqlError> {
    let text = "Incorrect arguments to mysqld_stmt_execute: a float is not finite";
    value
        .is_finite()
        .then_some(Datum::Double(value))
        .ok_or_else(|| SqlError::new(codes::WRONG_ARGUMENTS, text))
}

fn unknown(kind: u8) -> SqlError {
    SqlError::new(codes::WRONG_ARGUMENTS, format!("Incorrect arguments to mysqld_stmt_execute: type {kind}"))
}

fn span(payload: &mut Payload<'_>) -> Result<Datum, SqlError> {
    let length = payload.u8()?;
    let mut parts = Payload(payload.bytes(length.into())?);
    if length == 0 {
        return Ok(Datum::Time(0));
    }
    if !matches!(length, 8 | 12) {
        return Err(malformed());
    }
    let (negative, days) = (parts.u8()? != 0, parts.u32()?);
    let (hours, minutes, seconds) = (parts.u8()?, parts.u8()?, parts.u8()?);
    let micros = if length == 12 { parts.u32()? } else { 0 };
    // The C client leaves whole days in the hours.
    let (days, hours) = (days.saturating_add((hours / 24).into()), hours % 24);
    let clock = temporal::micros_of_day(hours.into(), minutes.into(), seconds.into(), micros);
    let span = clock.map(|clock| temporal::date_time(days.min(100) as i32, clock));
    match span.filter(|span| *span <= temporal::SPAN_MAX) {
        Some(span) => Ok(Datum::Time(if negative { -span } else { span })),
        None => Err(SqlError::new(codes::WRONG_VALUE, "Incorrect time value in a placeholder")),
    }
}

fn date_time(kind: u8, payload: &mut Payload<'_>) -> Result<Datum, SqlError> {
    let length = payload.u8()?;
    let mut parts = Payload(payload.bytes(length.into())?);
    if !matches!(length, 0 | 4 | 7 | 11) {
        return Err(malformed());
    }
    let (mut date, mut time, mut micros) = ((0, 0, 0), (0, 0, 0), 0);
    if length >= 4 {
        date = (parts.u16()?, parts.u8()?, parts.u8()?);
    }
    if length >= 7 {
        time = (parts.u8()?, parts.u8()?, parts.u8()?);
    }
    if length == 11 {
        micros = parts.u32()?;
    }
    let days = temporal::days(date.0.into(), date.1.into(), date.2.into())
        .or((date == (0, 0, 0)).then_some(temporal::ZERO_DAY));
    let micros = temporal::micros_of_day(time.0.into(), time.1.into(), time.2.into(), micros);
    match (days, micros) {
        (Some(days), Some(_)) if Kind::from_wire(kind) == Some(Kind::Date) => Ok(Datum::Date(days)),
        (Some(days), Some(micros)) => Ok(Datum::DateTime(temporal::date_time(days, micros))),
        _ => Err(SqlError::new(codes::WRONG_VALUE, "Incorrect datetime value in a placeholder")),
    }
}

fn string(kind: u8, bytes: &[u8], charset: Charset) -> Result<Datum, SqlError> {
    let binary = || Datum::Binary(bytes.to_vec());
    match Kind::from_wire(kind) {
        Some(Kind::NewDecimal) => decimal(str::from_utf8(bytes).map_err(|_| malformed())?),
        Some(Kind::Blob) => Ok(binary()),
        // Clients also send binary data as strings. Valid text serves as both.
        _ => Ok(charset.decode(bytes).map_or_else(binary, |text| Datum::Text(text.into_owned()))),
    }
}

/// Reads a decimal exactly. Drivers write some values with an exponent, such as `1E+3` and `0E-8`.
fn decimal(text: &str) -> Result<Datum, SqlError> {
    let significant = |number: &str| {
        let digits: String = number
            .chars()
            .take_while(|sign| !matches!(sign, 'e' | 'E'))
            .filter(char::is_ascii_digit)
            .collect();
        digits.trim_matches('0').to_owned()
    };
    let wide = || {
        Wide::parse(text.trim())
            .map(Datum::from)
            .filter(|value| significant(&value.text()) == significant(text))
    };
    Decimal::parse(text).map(Datum::Decimal).or_else(wide).ok_or_else(|| {
        let text = format!(
            "Incorrect DECIMAL value in a placeholder: '{text:.100}' is not a number or has too many digits"
        );
        SqlError::new(codes::WRONG_VALUE, text)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_commands() {
        assert_eq!(Command::parse(b"\x03SELECT 1"), Ok(Command::Query(b"SELECT 1")));
        assert_eq!(Command::parse(b"\x01"), Ok(Command::Quit));
        assert_eq!(Command::parse(b"\x1b\x01\x00"), Ok(Command::SetOption(1)));
        let execute = Command::Execute { statement: 1, values: b"\0\x01\x03\0\x05\0\0\0" };
        assert_eq!(Command::parse(b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\x03\0\x05\0\0\0"), Ok(execute));
        let long = Command::SendLongData { statement: 2, parameter: 1, data: b"xy" };
        assert_eq!(Command::parse(b"\x18\x02\0\0\0\x01\0xy"), Ok(long));
        let number = |payload: &[u8]| Command::parse(payload).unwrap_err().number();
        assert_eq!(
            [number(b"\x0a"), number(b"\xee"), number(b""), number(b"\x19\x01")],
            [1235, 1047, 1835, 1835]
        );
    }

    #[test]
    fn values_keep_the_types_that_were_sent_last() {
        let mut parameters = Parameters::new(3);
        assert_eq!(parameters.read_in(b"\0\0", Charset::Utf8mb4).unwrap_err().number(), 1210);
        let first = b"\x02\x01\x01\x80\x06\0\xfd\0\xff\x02hi";
        let read = [Datum::UInt(255), Datum::Null, Datum::Text("hi".into())];
        assert_eq!(parameters.read_in(first, Charset::Utf8mb4).unwrap(), read);
        let again = [Datum::UInt(7), Datum::Null, Datum::Binary(vec![0xff])];
        assert_eq!(parameters.read_in(b"\0\0\x07\x01\xff", Charset::Utf8mb4).unwrap(), again);
        parameters.append(2, b"lo", 100).unwrap();
        parameters.append(2, b"ng", 100).unwrap();
        assert_eq!(parameters.append(2, &[0; 97], 100).unwrap_err().number(), 1153);
        assert_eq!(parameters.append(3, b"", 100).unwrap_err().number(), 1210);
        assert_eq!(parameters.read_in(b"\0\0\x07", Charset::Utf8mb4).unwrap()[2], Datum::Text("long".into()));
        assert_eq!(parameters.bytes(), 0);
        assert_eq!(
            parameters.read_in(b"\x04\0\x07", Charset::Utf8mb4).unwrap()[2],
            Datum::Null,
            "what was sent ahead is used up"
        );
    }

    #[test]
    fn dates_come_in_four_lengths() {
        let read = |kind: u8, bytes: &[u8]| {
            Parameters::new(1)
                .read_in(&[&[0, 1, kind, 0], bytes].concat(), Charset::Utf8mb4)
                .map(|values| values[0].clone())
        };
        let (day, micros) = (temporal::days(2024, 2, 29).unwrap(), 1_500_000);
        assert_eq!(read(10, &[4, 232, 7, 2, 29]), Ok(Datum::Date(day)));
        assert_eq!(read(12, &[4, 232, 7, 2, 29]), Ok(Datum::DateTime(temporal::date_time(day, 0))));
        let long = [11, 232, 7, 2, 29, 0, 0, 1, 0x20, 0xa1, 7, 0];
        assert_eq!(read(7, &long), Ok(Datum::DateTime(temporal::date_time(day, micros))));
        assert_eq!(read(10, &[0]), Ok(Datum::Date(temporal::ZERO_DAY)));
        assert_eq!(read(10, &[4, 231, 7, 2, 29]).unwrap_err().number(), 1292);
        assert_eq!(read(10, &[5, 231, 7, 2, 29, 1]).unwrap_err().number(), 1835);
        assert_eq!(read(11, &[8, 0, 0, 0, 0, 0, 30, 0, 0]), Ok(Datum::Time(108_000_000_000)));
        assert_eq!(read(11, &[0]), Ok(Datum::Time(0)));
        assert_eq!(read(11, &[8, 1, 1, 0, 0, 0, 2, 3, 4]), Ok(Datum::Time(-93_784_000_000)));
        assert_eq!(read(11, &[8, 0, 35, 0, 0, 0, 2, 3, 4]).unwrap_err().number(), 1292);
        assert_eq!(read(4, &[0, 0, 192, 127]).unwrap_err().number(), 1210);
    }

    #[test]
    fn decimals_are_exact_or_refused() {
        let read = |text: &str| {
            let values = Parameters::new(1)
                .read_in(&[&[0, 1, 246, 0, text.len() as u8], text.as_bytes()].concat(), Charset::Utf8mb4);
            values.map(|values| values[0].clone()).map_err(|error| error.number())
        };
        let exact = |digits, scale| Ok(Datum::Decimal(Decimal { digits, scale }));
        assert_eq!(read("-12345678901234567890.10"), exact(-1_234_567_890_123_456_789_010, 2));
        assert_eq!(
            [read("1.5E+3"), read("15e-8"), read("0E-30")],
            [exact(1500, 0), exact(15, 8), exact(0, 30)]
        );
        let long = format!("{0}.{0}", "123".repeat(10));
        assert_eq!(read(&long).unwrap().text(), long);
        assert_eq!([read("1e90"), read("1e-90")], [Err(1292), Err(1292)]);
        assert_eq!([read(""), read("NaN"), read("1e")], [Err(1292), Err(1292), Err(1292)]);
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(count in 0usize..20, bytes: Vec<u8>) {
            let _ = Command::parse(&bytes);
            let mut parameters = Parameters::new(count);
            let _ = parameters.read_in(&bytes, Charset::Utf8mb4);
            let _ = parameters.read_in(&bytes, Charset::Utf8mb4);
        }
    }
}
