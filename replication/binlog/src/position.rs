//! Positions in the binary log of a MySQL or MariaDB server.

use std::{collections::BTreeMap, fmt, ops::Range};

use twofold_proto::{
    catalog::mysql_replication::uuid_text,
    wire::{Malformed, Reader},
};

use crate::Invalid;

/// A set of MySQL's GTIDs: for each server's UUID, ascending ranges that do not touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GtidSet(BTreeMap<u128, Vec<Range<u64>>>);

impl GtidSet {
    /// Reads the text of `gtid_executed`.
    pub fn parse(text: &str) -> Result<GtidSet, Invalid> {
        let mut set = GtidSet::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let invalid = || {
                Invalid(format!(
                    "the GTID set `{part:.100}` is invalid, or has tags, which are not supported"
                ))
            };
            let mut fields = part.split(':');
            let uuid = u128::from_str_radix(&fields.next().unwrap_or_default().replace('-', ""), 16);
            let uuid = uuid.map_err(|_| invalid())?;
            for range in fields {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                let (first, last): (u64, u64) =
                    first.parse().ok().zip(last.parse().ok()).ok_or_else(invalid)?;
                set.insert(uuid, first..last.saturating_add(1));
            }
        }
        Ok(set)
    }

    /// Reads the binary form, as a replica sends it.
    pub fn decode(bytes: &[u8]) -> Result<GtidSet, Malformed> {
        let (mut reader, mut set) = (Reader::new(bytes, "GTID set"), GtidSet::default());
        for _ in 0..if bytes.is_empty() { 0 } else { reader.u64()? } {
            let uuid = read_uuid(&mut reader)?;
            for _ in 0..reader.u64()? {
                set.insert(uuid, reader.u64()?..reader.u64()?);
            }
        }
        Ok(set)
    }

    /// Adds transactions of a server.
    pub fn insert(&mut self, uuid: u128, mut new: Range<u64>) {
        if new.is_empty() {
            return;
        }
        let ranges = self.0.entry(uuid).or_default();
        let first = ranges.partition_point(|range| range.end < new.start);
        let touched = first..ranges.partition_point(|range| range.start <= new.end);
        for range in &ranges[touched.clone()] {
            new = new.start.min(range.start)..new.end.max(range.end);
        }
        ranges.splice(touched, [new]);
    }

    /// The transactions of a server.
    pub fn of(&self, uuid: u128) -> &[Range<u64>] {
        self.0.get(&uuid).map_or(&[], Vec::as_slice)
    }

    /// The transactions of each server.
    pub fn servers(&self) -> impl Iterator<Item = (u128, &[Range<u64>])> {
        self.0.iter().map(|(uuid, ranges)| (*uuid, &ranges[..]))
    }

    fn includes(&self, other: &GtidSet) -> bool {
        let has = |uuid, part: &Range<u64>| {
            self.of(uuid).iter().any(|own| own.start <= part.start && part.end <= own.end)
        };
        other.servers().all(|(uuid, parts)| parts.iter().all(|part| has(uuid, part)))
    }
}

pub(crate) fn read_uuid(reader: &mut Reader<'_>) -> Result<u128, Malformed> {
    Ok(reader.bytes(size_of::<u128>())?.iter().fold(0, |all, &byte| all << 8 | u128::from(byte)))
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (uuid, ranges)) in self.servers().enumerate() {
            write!(f, "{}{}", if at > 0 { "," } else { "" }, uuid_text(uuid))?;
            for range in ranges {
                write!(f, ":{}", range.start)?;
                if range.end - range.start > 1 {
                    write!(f, "-{}", range.end - 1)?;
                }
            }
        }
        Ok(())
    }
}

/// The transactions up to a position, if the server identifies them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Gtids {
    /// `gtid_mode` is not ON.
    None,
    /// MySQL's.
    Mysql(GtidSet),
    /// MariaDB's: for each domain, the last server ID and sequence number.
    Mariadb(BTreeMap<u32, (u32, u64)>),
}

impl Gtids {
    /// Reads the text of MariaDB's `gtid_binlog_pos`.
    pub fn parse_mariadb(text: &str) -> Result<Gtids, Invalid> {
        let gtid = |part: &str| {
            let mut fields = part.trim().split('-');
            Some((fields.next()?.parse().ok()?, (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?)))
        };
        let domains = text.split(',').filter(|part| !part.is_empty()).map(gtid).collect::<Option<_>>();
        domains
            .map(Gtids::Mariadb)
            .ok_or_else(|| Invalid(format!("the GTID position `{text:.100}` is invalid")))
    }
}

impl fmt::Display for Gtids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gtids::None => Ok(()),
            Gtids::Mysql(set) => set.fmt(f),
            Gtids::Mariadb(domains) => {
                let gtids =
                    domains.iter().map(|(domain, (server, number))| format!("{domain}-{server}-{number}"));
                f.write_str(&gtids.collect::<Vec<_>>().join(","))
            }
        }
    }
}

/// A point between two transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    /// The name of its file.
    pub file: String,
    /// Its offset in that file.
    pub offset: u64,
    /// Unlike the file and the offset, these stay valid after a failover of the source.
    pub gtids: Gtids,
}

impl Position {
    /// Whether it is at or after another position of the same source.
    pub fn has_reached(&self, other: &Position) -> bool {
        // A file's number can outgrow its six digits.
        let order = |position: &Position| (position.file.len(), position.file.clone(), position.offset);
        match (&self.gtids, &other.gtids) {
            (Gtids::Mysql(own), Gtids::Mysql(other)) => own.includes(other),
            (Gtids::Mariadb(own), Gtids::Mariadb(other)) => other
                .iter()
                .all(|(domain, (_, number))| own.get(domain).is_some_and(|(_, own)| own >= number)),
            _ => order(self) >= order(other),
        }
    }

    /// The stored form.
    pub fn encode(&self) -> String {
        let kind = match self.gtids {
            Gtids::None => "file",
            Gtids::Mysql(_) => "mysql",
            Gtids::Mariadb(_) => "mariadb",
        };
        format!("{kind};{};{};{}", self.gtids, self.offset, self.file)
    }

    /// Reads the stored form.
    pub fn decode(text: &str) -> Result<Position, Invalid> {
        let invalid = || Invalid(format!("the stored position `{text:.100}` is invalid"));
        let [kind, gtids, offset, file] = text.splitn(4, ';').collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let gtids = match kind {
            "file" => Gtids::None,
            "mysql" => Gtids::Mysql(GtidSet::parse(gtids)?),
            "mariadb" => Gtids::parse_mariadb(gtids)?,
            _ => return Err(invalid()),
        };
        Ok(Position { file: file.into(), offset: offset.parse().map_err(|_| invalid())?, gtids })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)?;
        match self.gtids.to_string() {
            gtids if gtids.is_empty() => Ok(()),
            gtids => write!(f, " (GTIDs {gtids:.200})"),
        }
    }
}
