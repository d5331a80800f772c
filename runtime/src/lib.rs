//! Turns effects into IO, and what happens into inputs. It decides nothing, and never looks at a message's kind; but for
//! [`bootstrap`], which asks for the config before there is a machine.
//!
//! A process is some threads, each with a current-thread tokio runtime ([`thread::spawn`]) and a machine that a
//! [`Driver`] drives, and one [`Listener`], which hands each connection to the thread that it asks for. Threads
//! talk by [`Mailbox`]es. The rest is what every process needs: a [`clock`], [`signals`], [`logging`],
//! [`metrics`] over [`http`], a flight recorder, and the [`angel`] that restarts a data node.
//!
//! A driver works in *turns*: it reads what every ready connection has, steps its machine with each frame in place,
//! with the mailbox and the timer, ends the turn, and writes once to each link that was touched. So there is no
//! waiting when idle, and batches form by themselves under load.

pub mod alarm;
pub mod angel;
pub mod audit;
pub mod bootstrap;
pub mod clock;
mod connection;
mod credentials;
pub mod descriptors;
mod dial;
pub mod driver;
pub mod files;
pub mod handshake;
pub mod http;
pub mod latch;
pub mod listener;
mod local;
pub mod logging;
pub mod mailbox;
pub mod memory;
pub mod metrics;
mod network;
mod origin;
pub mod panics;
mod pipe;
mod queue;
mod recorder;
mod relay;
pub mod resolver;
pub mod restricted;
pub mod revocation;
pub mod scrape;
mod secret;
mod sending;
pub mod signals;
mod socket;
pub mod tcp;
pub mod thread;
pub mod tls;
mod transport;
mod trunk;

pub use angel::{EXIT_DO_NOT_RESTART, EXIT_PORT_TAKEN, EXIT_RESTART};
pub use clock::Clock;
pub use credentials::{AuthMode, Credentials};
pub use dial::Directory;
pub use dial::zone_name;
pub use driver::{Driver, Local, Owner};
pub use handshake::{receive_once, send_once};
pub use listener::Listener;
pub use local::uses_unix_socket;
pub use mailbox::Mailbox;
pub use metrics::Metrics;
pub use origin::Origin;
pub use trunk::{fan_out::covered_nodes as fanned_out_nodes, fuzz as fuzz_trunk, is_shared as uses_trunk};
