//! Outgoing TCP connections, and the local ports that they occupy.
//!
//! Linux gives each outgoing connection a port from the ephemeral range, which includes the default gRPC port. Unless
//! the connection has `SO_REUSEADDR`, no server can bind that port while it is open, or for a minute afterwards.

use std::{
    fs,
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use rustix::net::sockopt::set_socket_reuseaddr;
use tokio::{net::TcpStream, time::timeout};

use crate::resolver;

/// The `LISTEN` state in `/proc/net/tcp`.
const LISTEN: &str = "0A";
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// Connects to `host:port`. Each of its addresses is tried for `patience`; name resolution does not count.
///
/// # Errors
/// If the name does not resolve, or the error of the last address.
pub async fn connect(address: &str, patience: Duration) -> io::Result<TcpStream> {
    let mut last = ErrorKind::NotFound.into();
    for address in resolver::resolve(address).await? {
        match timeout(patience, connect_to(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::Error::new(ErrorKind::TimedOut, "no response"),
        }
    }
    Err(last)
}

/// Connects without keeping servers from the connection's local port.
///
/// # Errors
/// If the connection fails.
pub async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    set_socket_reuseaddr(&stream, true)?;
    // With no listener on an ephemeral port, a socket can be given that very port and connect to itself.
    if stream.local_addr()? == address {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}

/// What occupies a port that cannot be bound.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Occupant {
    /// A server, with its socket's inode.
    Listener(u64),
    /// An open connection, with its socket's inode.
    Connection(u64),
    /// No open connection. The kernel releases the port of a closed one after about a minute.
    Closed,
}

/// The longest-lasting occupant of any of these local addresses; `None` if `/proc` is unavailable.
pub fn occupant(addresses: &[SocketAddr]) -> Option<Occupant> {
    TABLES.iter().filter_map(|table| Some(find_occupant(&fs::read_to_string(table).ok()?, addresses))).min()
}

/// A socket in the kernel's tables. Its inode is 0 once no process has it open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub uid: u32,
    pub inode: u64,
}

/// The socket with these [`canonical`] addresses, according to `/proc`.
pub(crate) fn find_connection(local: SocketAddr, remote: SocketAddr) -> Option<Entry> {
    let entry = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let address = |place: usize| parse_address(fields.get(place)?).map(canonical);
        let entry = Entry { uid: fields.get(7)?.parse().ok()?, inode: fields.get(9)?.parse().ok()? };
        ((address(1)?, address(2)?) == (local, remote)).then_some(entry)
    };
    TABLES.iter().find_map(|table| fs::read_to_string(table).ok()?.lines().find_map(entry))
}

/// The address without an IPv6 scope, and as IPv4 if it is mapped from that.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// `/proc` prints an address as hexadecimal 32-bit words in native byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let ip = match ip.len() {
        8 => IpAddr::from(word(0)?),
        _ => IpAddr::from(<[u8; 16]>::try_from([word(0)?, word(8)?, word(16)?, word(24)?].concat()).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let (a, b) = (one.ip().to_canonical(), other.ip().to_canonical());
    one.port() == other.port() && (a == b || a.is_unspecified() || b.is_unspecified())
}

fn find_occupant(table: &str, addresses: &[SocketAddr]) -> Occupant {
    let occupant = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let local = parse_address(fields.get(1)?)?;
        let is_meant = addresses.iter().any(|&address| overlap(address, local));
        let inode = fields.get(9)?.parse().ok().filter(|&inode| inode != 0 && is_meant)?;
        Some(if fields[3] == LISTEN { Occupant::Listener(inode) } else { Occupant::Connection(inode) })
    };
    table.lines().filter_map(occupant).min().unwrap_or(Occupant::Closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_and_open_and_closed_connections_are_distinguished() {
        let table = "sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode\n\
             0: 0100007F:089A 0100007F:D431 01 00000000:00000000 00:00000000 00000000 0 0 11 1 0\n\
             1: 0100007F:089A 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 12 1 0\n\
             2: 0100007F:D431 0100007F:089A 01 00000000:00000000 00:00000000 00000000 0 0 13 1 0\n\
             3: 0100007F:D432 0100007F:089A 06 00000000:00000000 00:00000000 00000000 0 0 0 1 0\n";
        let find = |ip: [u8; 4], port| find_occupant(table, &[(ip, port).into()]);
        assert_eq!(find([127, 0, 0, 2], 0x089A), Occupant::Closed);
        assert_eq!(find([0, 0, 0, 0], 0x089A), Occupant::Listener(12));
        assert_eq!(parse_address("00000000000000000000000001000000:089A"), "[::1]:2202".parse().ok());
        assert_eq!(find([127, 0, 0, 1], 0x089A), Occupant::Listener(12));
        assert_eq!(find([127, 0, 0, 1], 0xD431), Occupant::Connection(13));
        assert_eq!(find([127, 0, 0, 1], 0xD432), Occupant::Closed);
    }

    #[tokio::test]
    async fn outgoing_connections_allow_their_port_to_be_reused() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = connect_to(server.local_addr().unwrap()).await.unwrap();
        assert!(rustix::net::sockopt::socket_reuseaddr(&stream).unwrap());
    }
}
