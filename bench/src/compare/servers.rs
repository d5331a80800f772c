//! The servers that Twofold is compared with: started here, ended with the comparison.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    os::unix::{fs::chown, net::UnixStream, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, geteuid, kill_process};

use twofold_proto::Durability;

use crate::Failure;

/// How long a server has to open its port, or a replica to have its copy.
const START_TIME: Duration = Duration::from_secs(20);
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// The user and the group `nobody`.
const NOBODY: u32 = 65534;
/// The options that all instances of these servers have. The two blanks after `--save` enclose an empty word.
const MEMCACHED: &str = "-m 1024 -c 16384 -u nobody";
const REDIS: &str = "--bind 127.0.0.1 --save  --daemonize no --loglevel warning";
const REDIS_FLUSHING: &str = "--appendonly yes --appendfsync always";

/// The options with which MariaDB flushes its logs at each commit, or once a second.
pub fn mariadb_flushing(durability: Durability) -> &'static str {
    match durability {
        Durability::Memory => "--innodb-flush-log-at-trx-commit=2 --sync-binlog=0",
        Durability::Disk => "--innodb-flush-log-at-trx-commit=1 --sync-binlog=1",
    }
}

/// A server on this machine. Dropping it ends it.
#[derive(Debug)]
pub struct Competitor {
    child: Child,
    port: u16,
    /// Its Unix socket, if it has one.
    pub socket: Option<PathBuf>,
    /// The version, and how it was started.
    pub told: String,
}

impl Drop for Competitor {
    fn drop(&mut self) {
        // One that has ended by itself needs neither; one that is killed may leave shared memory behind.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let _ = self.child.wait();
    }
}

impl Competitor {
    /// memcached, with as many threads as this machine has cores.
    ///
    /// # Errors
    /// If it does not start.
    pub fn memcached(port: u16, cores: usize) -> Result<Competitor, Failure> {
        Competitor::start(
            "memcached",
            &format!("-l 127.0.0.1 -p {port} -U 0 -t {cores} {MEMCACHED}"),
            port,
            None,
        )
    }

    /// memcached on a Unix socket in `dir`. It then opens no port.
    ///
    /// # Errors
    /// As above.
    pub fn local_memcached(dir: &Path, cores: usize) -> Result<Competitor, Failure> {
        if geteuid().is_root() {
            give_to_nobody(dir)?;
        }
        let socket = dir.join("socket");
        Competitor::start(
            "memcached",
            &format!("-s {} -t {cores} {MEMCACHED}", socket.display()),
            0,
            Some(socket),
        )
    }

    /// Redis or Valkey without a replica, on a port and on a Unix socket in `dir`. It has files only for `disk` durability.
    ///
    /// # Errors
    /// As above.
    pub fn single(
        program: &str,
        port: u16,
        dir: &Path,
        durability: Durability,
    ) -> Result<Competitor, Failure> {
        let socket = dir.join("socket");
        let files = match durability {
            Durability::Memory => "--appendonly no".to_owned(),
            Durability::Disk => format!("{REDIS_FLUSHING} --dir {}", dir.display()),
        };
        let words = format!("{REDIS} --port {port} {files} --unixsocket {}", socket.display());
        Competitor::start(program, &words, port, Some(socket))
    }

    /// Redis with an append-only file in `dir`; a replica of another one if that is named.
    ///
    /// # Errors
    /// As above.
    pub fn redis(
        port: u16,
        dir: &Path,
        replica_of: Option<u16>,
        durability: Durability,
    ) -> Result<Competitor, Failure> {
        let files =
            if durability.is_disk() { REDIS_FLUSHING } else { "--appendonly yes --appendfsync everysec" };
        let mut words = format!("{REDIS} --port {port} {files} --dir {}", dir.display());
        if let Some(of) = replica_of {
            words += &format!(" --replicaof 127.0.0.1 {of}");
        }
        Competitor::start("redis-server", &words, port, None)
    }

    /// MariaDB with an empty directory, and root without a password.
    ///
    /// # Errors
    /// As above.
    pub fn mariadb(port: u16, dir: &Path, durability: Durability) -> Result<Competitor, Failure> {
        let settings = format!("--innodb-buffer-pool-size=2G {}", mariadb_flushing(durability));
        Competitor::mariadb_with(port, dir, &settings)
    }

    /// MariaDB for the query suites. Data, temporary tables and sorts stay in memory, ANALYZE TABLE collects
    /// histograms, and results are not cached.
    ///
    /// # Errors
    /// If it does not start.
    pub fn mariadb_for_queries(port: u16, dir: &Path, buffer_pool_mib: u64) -> Result<Competitor, Failure> {
        let settings = format!(
            "--innodb-buffer-pool-size={buffer_pool_mib}M --query-cache-type=0 --query-cache-size=0 \
             --tmp-table-size=1G --max-heap-table-size=1G --sort-buffer-size=64M --use-stat-tables=preferably {}",
            mariadb_flushing(Durability::Memory)
        );
        Competitor::mariadb_with(port, dir, &settings)
    }

    /// MariaDB with further options, which override the common ones.
    ///
    /// # Errors
    /// If it does not start.
    pub fn mariadb_with(port: u16, dir: &Path, settings: &str) -> Result<Competitor, Failure> {
        let data = format!("--no-defaults --user=root --datadir={}", dir.display());
        let install = format!("{data} --skip-test-db --auth-root-authentication-method=normal");
        run("mariadb-install-db", install.split(' '))?;
        let words = format!(
            "{data} --bind-address=127.0.0.1 --port={port} --socket={}/socket \
             --innodb-log-file-size=1G --skip-log-bin --log-warnings=1 {settings}",
            dir.display()
        );
        Competitor::start("mariadbd", &words, port, Some(dir.join("socket")))
    }

    /// PostgreSQL with an empty directory, and root without a password. For `memory` durability, it flushes its log some times a second.
    ///
    /// # Errors
    /// As above.
    pub fn postgresql(port: u16, dir: &Path, durability: Durability) -> Result<Competitor, Failure> {
        if refuses_this_user("postgres") {
            give_to_nobody(dir)?;
        }
        let data = format!("-D {}", dir.display());
        let install = format!("{data} --username=root --auth=trust --no-locale --encoding=UTF8 --no-sync");
        run("initdb", install.split(' '))?;
        let waits = if durability.is_disk() { "on" } else { "off" };
        let words = format!(
            "{data} -h 127.0.0.1 -p {port} --unix-socket-directories= --synchronous-commit={waits} --shared-buffers=2GB \
             --log-min-messages=panic"
        );
        Competitor::start("postgres", &words, port, None)
    }

    /// Starts a server and waits until it listens. Port 0 means that it has only a socket.
    fn start(program: &str, words: &str, port: u16, socket: Option<PathBuf>) -> Result<Competitor, Failure> {
        let address = address(port);
        if port != 0 && TcpStream::connect(address).is_ok() {
            return Err(format!("cannot start {program}: {address} is already in use; see --offset").into());
        }
        let cannot = |error| format!("{program}: {error} (is the package installed and in PATH?)");
        let version = command(program).arg("--version").output().map_err(cannot)?;
        let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
        // An empty word stands between two blanks.
        let child = command(program)
            .args(words.split(' '))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .map_err(cannot)?;
        let user = if refuses_this_user(program) { " (as user nobody: cannot run as root)" } else { "" };
        let told = format!("{version}\n  {program} {}{user}", words.replace("--save  ", "--save '' "));
        let mut server = Competitor { child, port, socket, told };
        let end = Instant::now() + START_TIME;
        while !server.is_listening() {
            if let Ok(Some(status)) = server.child.try_wait() {
                return Err(format!("{program} {words}: {status}").into());
            }
            if Instant::now() > end {
                return Err(format!("timed out waiting for {program} {words} to listen").into());
            }
            sleep(LOOK_AGAIN);
        }
        Ok(server)
    }

    fn is_listening(&self) -> bool {
        (self.port == 0 || TcpStream::connect(address(self.port)).is_ok())
            && self.socket.as_ref().is_none_or(|socket| UnixStream::connect(socket).is_ok())
    }

    /// Where it listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Has Redis forget all its keys.
    ///
    /// # Errors
    /// If it does not say that it has.
    pub fn flush(&self) -> Result<(), Failure> {
        match self.ask("FLUSHALL")?.starts_with("+OK") {
            true => Ok(()),
            false => Err("Redis FLUSHALL failed".into()),
        }
    }

    /// Waits until this Redis has a replica that has all it has.
    ///
    /// # Errors
    /// If that takes too long.
    pub fn await_replica(&self) -> Result<(), Failure> {
        let end = Instant::now() + START_TIME;
        while !self.ask("INFO replication")?.contains("state=online") {
            if Instant::now() > end {
                return Err("timed out waiting for the Redis replica to come online".into());
            }
            sleep(LOOK_AGAIN);
        }
        Ok(())
    }

    /// The beginning of Redis' answer to a command of one line.
    fn ask(&self, command: &str) -> Result<String, Failure> {
        let ask = || {
            let mut stream = TcpStream::connect(address(self.port))?;
            stream.set_read_timeout(Some(START_TIME))?;
            stream.write_all(format!("{command}\r\n").as_bytes())?;
            let mut answer = vec![0; 1024];
            let bytes = stream.read(&mut answer)?;
            Ok(String::from_utf8_lossy(&answer[..bytes]).into_owned())
        };
        ask().map_err(|error: std::io::Error| format!("{}: {error}", address(self.port)).into())
    }
}

fn give_to_nobody(dir: &Path) -> Result<(), Failure> {
    chown(dir, Some(NOBODY), Some(NOBODY)).map_err(|error| format!("{}: {error}", dir.display()).into())
}

/// Whether a server program is in PATH.
pub fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

/// PostgreSQL does not run as root.
fn refuses_this_user(program: &str) -> bool {
    ["initdb", "postgres"].contains(&program) && geteuid().is_root()
}

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    if refuses_this_user(program) {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// Runs a program to its end.
///
/// # Errors
/// If it fails, what it says.
pub fn run<'a>(program: &str, words: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let words: Vec<&str> = words.collect();
    // Settings of the environment are meant for this process.
    let settings = std::env::vars().map(|(name, _)| name).filter(|name| name.starts_with("TWOFOLD_"));
    let mut command = command(program);
    for name in settings {
        command.env_remove(name);
    }
    let output = command.args(&words).stdin(Stdio::null()).output();
    let output =
        output.map_err(|error| format!("{program}: {error} (is the package installed and in PATH?)"))?;
    let [said, complained] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{program} {}: {}: {said}{complained}", words.join(" "), output.status).into()),
    }
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
