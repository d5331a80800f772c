//! Tells the node's own Unix user from the other users of its machine, and from other machines.

use std::net::{IpAddr, SocketAddr};

use rustix::{
    net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with},
    process::geteuid,
};
use tokio::net::TcpStream;

use crate::tcp::{self, Entry};

/// Who is at the other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Origin {
    /// A process of this process's Unix user, or of uid 0.
    Owner,
    /// Any other process of this machine, or one whose user cannot be determined.
    #[default]
    OtherUser,
    /// Another machine, or a container with its own network.
    Remote,
}

impl Origin {
    /// Asks the kernel for the owner of the peer's socket.
    pub fn of(stream: &TcpStream) -> Origin {
        let (Ok(own), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else { return Origin::OtherUser };
        let (own, peer) = (tcp::canonical(own), tcp::canonical(peer));
        let is_local = peer.ip().is_loopback() || peer.ip() == own.ip();
        // Reading `/proc` takes milliseconds, but not every kernel has `sock_diag`.
        match diagnose(peer, own).or_else(|| is_local.then(|| tcp::find_connection(peer, own))?) {
            // A closed socket shows uid 0, while its data can still be read.
            Some(Entry { inode: 0, .. }) => Origin::OtherUser,
            Some(Entry { uid, .. }) => Origin::of_user(uid),
            None if is_local => Origin::OtherUser,
            None => Origin::Remote,
        }
    }

    pub(crate) fn of_user(uid: u32) -> Origin {
        if uid == 0 || uid == geteuid().as_raw() { Origin::Owner } else { Origin::OtherUser }
    }
}

/// Looks up one TCP connection of this network namespace with sock_diag(7).
fn diagnose(local: SocketAddr, remote: SocketAddr) -> Option<Entry> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const IPPROTO_TCP: u8 = 6;
    const TCP_LISTEN: u8 = 10;
    const REQUEST_BYTES: u32 = 72;
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let request = [
        // `nlmsghdr`, without a sequence number or port ID.
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // `inet_diag_req_v2`, for any state.
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &[0xff; 4],
        // `inet_diag_sockid`, without an interface or cookie.
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &octets(local),
        &octets(remote),
        &[0; 4],
        &[0xff; 8],
    ]
    .concat();
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )
    .ok()?;
    send(&socket, &request, SendFlags::empty()).ok()?;
    // `nlmsghdr` and `inet_diag_msg`. The kernel has replied by the time that `send` returns.
    let mut reply = [0; 88];
    let (length, _) = recv(&socket, &mut reply[..], RecvFlags::DONTWAIT).ok()?;
    let word = |at: usize| u32::from_ne_bytes(std::array::from_fn(|byte| reply[at + byte]));
    // Without such a connection, the kernel returns an error or a server that listens on the port.
    (length == reply.len() && reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && reply[17] != TCP_LISTEN)
        .then(|| Entry { uid: word(80), inode: word(84).into() })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_peer_is_the_owner_only_while_its_socket_is_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).await.unwrap();
        let (accepted, peer) = listener.accept().await.unwrap();
        assert_eq!(Origin::of(&accepted), Origin::Owner);
        let listed = tcp::find_connection(peer, server).unwrap();
        assert!(listed.uid == geteuid().as_raw() && listed.inode != 0);
        assert!(diagnose(peer, server).is_none_or(|found| found == listed));
        assert_eq!(diagnose(server, ([192, 0, 2, 1], 1).into()), None, "a listener is no connection");
        drop(client);
        // A child that another test has just forked keeps the socket open until it executes its program.
        let closed = async {
            while tcp::find_connection(peer, server).is_some_and(|entry| entry.inode != 0) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), closed).await.expect("the socket closes");
        assert_eq!(Origin::of(&accepted), Origin::OtherUser);
    }
}
