//! The shorter way between processes of one machine: beside its port a node listens at a Unix domain socket, over which a link's
//! frames cost half of the CPU time that they cost by TCP. Who connects asks there first, and needs to know nothing but the address.
//!
//! The sockets are abstract (unix(7)): they have no file, end with their process, and are those of one network namespace, as ports are.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use rustix::{net::sockopt::set_socket_send_buffer_size, process::geteuid};
use tokio::net::{TcpStream, UnixListener, UnixStream};

/// What a socket takes before it is read, if the system allows that: some full frames.
const BUFFER_BYTES: usize = 1 << 20;

/// What the socket beside a port is called.
fn name(port: SocketAddr) -> String {
    format!("\0twofold/{port}")
}

/// Listens beside a port.
///
/// # Errors
/// If somebody else has the name.
pub(crate) fn bind(port: SocketAddr) -> io::Result<UnixListener> {
    UnixListener::bind(name(port))
}

/// Sets what every connection has, at both ends.
pub(crate) fn prepare(stream: &UnixStream) -> io::Result<()> {
    Ok(set_socket_send_buffer_size(stream, BUFFER_BYTES)?)
}

/// Whether links from this process to a node at this address use a Unix socket.
///
/// # Errors
/// If the node cannot be reached.
pub async fn uses_unix_socket(address: &str) -> io::Result<bool> {
    Ok(connect(&TcpStream::connect(address).await?).await.is_some())
}

/// The shorter way to the process at the other end, if there is one. Any user may take a free name: only our own is believed.
pub(crate) async fn connect(stream: &TcpStream) -> Option<UnixStream> {
    let (own, peer) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
    if own.ip() != peer.ip() && !peer.ip().is_loopback() {
        return None;
    }
    // It may listen at all addresses; where these are those of IPv6 they include the others.
    let all = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let all = all.into_iter().filter(|ip: &std::net::IpAddr| ip.is_ipv6() || peer.is_ipv4());
    for ip in [peer.ip()].into_iter().chain(all) {
        if let Ok(local) = UnixStream::connect(name((ip, peer.port()).into())).await {
            let is_own = local.peer_cred().ok()?.uid() == geteuid().as_raw();
            return (is_own && prepare(&local).is_ok()).then_some(local);
        }
    }
    None
}
