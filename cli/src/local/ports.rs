//! Whether a cluster's ports are free, and who has them if not.

use std::{
    fmt,
    io::{self, ErrorKind},
    net::SocketAddr,
    time::{Duration, Instant},
};

use tokio::{net::TcpSocket, time::sleep};
use twofold_mgmnode::status;
use twofold_proto::{config::ClusterConfig, ids::NodeId};
use twofold_runtime::{
    resolver,
    tcp::{self, Occupant},
};

use super::process;

/// Linux holds the port of a closed connection for 60 s, plus the slack of its timer.
const TIME_WAIT: Duration = Duration::from_secs(70);
const RETRY_EVERY: Duration = Duration::from_millis(250);

/// One port of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Port {
    /// The node's name.
    pub node: String,
    /// What it is for: the name of its setting.
    pub key: &'static str,
    /// Where it listens.
    pub host: String,
    /// Its number.
    pub number: u16,
}

impl Port {
    fn address(&self) -> String {
        format!("{}:{}", self.host, self.number)
    }

    /// Whether the node can run without this port.
    pub fn is_optional(&self) -> bool {
        matches!(self.key, "redis_port" | "http_port")
    }

    /// Binds the port without listening. A node can still listen there, but no outgoing connection is given the port.
    pub fn bind(&self) -> io::Result<TcpSocket> {
        let bind = |address: SocketAddr| {
            let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            socket.set_reuseaddr(true)?;
            socket.bind(address).map(|()| socket)
        };
        let addresses = resolver::resolve_blocking(&self.address(), resolver::LOOKUP_TIMEOUT)?;
        let none = Err(ErrorKind::NotFound.into());
        addresses.into_iter().fold(none, |result: io::Result<_>, address| match result {
            Err(error) if error.kind() != ErrorKind::AddrInUse => bind(address),
            result => result,
        })
    }
}

/// The ports of a node that serve something.
pub fn of_node(config: &ClusterConfig, id: NodeId) -> Vec<(&'static str, u16)> {
    if let Some(node) = config.management_nodes.iter().find(|node| node.id == id) {
        return vec![("port", node.address.port), ("web_port", node.web_port)];
    }
    if let Some(node) = config.data_nodes.iter().find(|node| node.id == id) {
        return vec![("port", node.address.port)];
    }
    config.api_node(id).map_or(vec![], |node| node.ports().collect())
}

/// The API node's option that overrides the port with this key.
pub fn option(key: &str) -> String {
    format!("--{}", key.replace('_', "-"))
}

fn host(config: &ClusterConfig, id: NodeId) -> &str {
    let management = config.management_nodes.iter().map(|node| (node.id, &node.address.host));
    let data = config.data_nodes.iter().map(|node| (node.id, &node.address.host));
    let api = config.api_nodes.iter().map(|node| (node.id, &node.host));
    management.chain(data).chain(api).find(|(other, _)| *other == id).map_or("", |(_, host)| host)
}

/// All ports of these nodes.
pub fn all(config: &ClusterConfig, ids: &[NodeId]) -> Vec<Port> {
    let nodes = status::nodes(config).filter(|(id, ..)| ids.contains(id));
    let ports = |(id, _, name): (NodeId, _, String)| {
        let host = host(config, id).to_string();
        of_node(config, id).into_iter().map(move |(key, number)| Port {
            node: name.clone(),
            key,
            host: host.clone(),
            number,
        })
    };
    nodes.flat_map(ports).collect()
}

/// Why a port cannot be used.
#[derive(Debug)]
pub struct Fault {
    /// The port.
    pub port: Port,
    /// What the system says.
    pub error: io::Error,
    /// The process that has the port, if it can be seen.
    pub holder: Option<u32>,
    occupant: Option<Occupant>,
}

impl Fault {
    fn new(port: Port, error: io::Error) -> Fault {
        let find =
            || tcp::occupant(&resolver::resolve_blocking(&port.address(), resolver::LOOKUP_TIMEOUT).ok()?);
        let occupant = if error.kind() == ErrorKind::AddrInUse { find() } else { None };
        let holder = match occupant {
            Some(Occupant::Listener(inode) | Occupant::Connection(inode)) => process::holder(inode),
            _ => None,
        };
        Fault { port, error, holder, occupant }
    }

    /// Whether an outgoing connection has the port, rather than a server.
    pub fn is_temporary(&self) -> bool {
        matches!(self.occupant, Some(Occupant::Connection(_) | Occupant::Closed))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Port { node, key, host, number } = &self.port;
        write!(f, "{host}:{number} ({key} of {node}) ")?;
        match (self.error.kind(), self.holder) {
            (ErrorKind::AddrInUse, Some(pid)) => {
                let name = process::name(pid).unwrap_or_default();
                write!(f, "is in use by process {pid} ({name})")
            }
            (ErrorKind::AddrInUse, None) => write!(f, "is in use"),
            _ => write!(f, "cannot be bound: {}", self.error),
        }?;
        match self.occupant {
            Some(Occupant::Connection(_)) => write!(f, " for an outgoing connection"),
            Some(Occupant::Closed) => write!(f, " by a closed connection, for up to a minute"),
            _ => Ok(()),
        }
    }
}

/// Those that cannot be listened on.
pub fn faults(ports: Vec<Port>) -> Vec<Fault> {
    ports.into_iter().filter_map(|port| port.bind().err().map(|error| Fault::new(port, error))).collect()
}

/// Reserves ports for nodes that are about to start, until the result is dropped. Waits up to `patience` for outgoing
/// connections on these ports to close, and then for the kernel to release them.
pub async fn reserve(mut ports: Vec<Port>, patience: Duration) -> Result<Vec<TcpSocket>, Vec<Fault>> {
    resolver::warm(ports.iter().map(Port::address)).await;
    let (began, mut reserved, mut announced) = (Instant::now(), Vec::new(), false);
    loop {
        let mut faults = Vec::new();
        for port in ports {
            match port.bind() {
                Ok(socket) => reserved.push(socket),
                Err(error) => faults.push(Fault::new(port, error)),
            }
        }
        let may_pass = |fault: &Fault| match fault.occupant {
            Some(Occupant::Connection(_)) => began.elapsed() < patience,
            Some(Occupant::Closed) => began.elapsed() < patience.saturating_add(TIME_WAIT),
            _ => false,
        };
        if faults.is_empty() {
            return Ok(reserved);
        }
        if !faults.iter().all(may_pass) {
            return Err(faults);
        }
        if !std::mem::replace(&mut announced, true) {
            faults.iter().for_each(|fault| eprintln!("waiting: {fault}"));
        }
        ports = faults.into_iter().map(|fault| fault.port).collect();
        sleep(RETRY_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use twofold_ports::ReservedPort;

    use super::*;

    fn port(number: u16) -> Port {
        Port { node: "data1".into(), key: "port", host: "127.0.0.1".into(), number }
    }

    #[test]
    fn a_port_in_use_is_named_with_the_one_who_has_it() {
        let reserved = ReservedPort::new();
        let (listener, number) = (TcpListener::bind(reserved.address()).unwrap(), reserved.number());
        let faults = faults(vec![port(number)]);
        let own = std::process::id();
        let name = process::name(own).unwrap();
        assert_eq!(
            faults.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [format!("127.0.0.1:{number} (port of data1) is in use by process {own} ({name})")]
        );
        drop(listener);
        assert!(super::faults(vec![port(number)]).is_empty());
    }

    #[test]
    fn an_address_of_another_machine_is_a_fault() {
        // TEST-NET-1, RFC 5737.
        let port = Port { host: "192.0.2.1".into(), ..port(2202) };
        let text = faults(vec![port])[0].to_string();
        assert!(text.starts_with("192.0.2.1:2202 (port of data1) cannot be bound: "), "{text}");
    }
}
