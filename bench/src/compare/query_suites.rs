//! The `queries` part: loads the query suites into the cluster and into a new MariaDB, and measures both.

use std::time::Duration;

use crate::{
    Failure,
    cpu::Processes,
    queries::{self, Login, Server, Suite, SuiteResult},
};

use super::{
    Arguments,
    cluster::{self, local},
    servers::Competitor,
    works::Part,
};

/// The suites to run, reduced to the queries that match `--only`.
pub fn select(arguments: &Arguments) -> Result<Vec<Suite>, Failure> {
    if !arguments.parts.contains(&Part::Queries) {
        if arguments.point_reads || arguments.query_schema.plain_schema || arguments.query_data.is_specified()
        {
            return Err(
                "--suite, --scale, --plain-schema and --point-reads require the `queries` group".into()
            );
        }
        return Ok(Vec::new());
    }
    let only = arguments.only.as_str();
    let suites = arguments.query_data.suites(|name| name.contains(only) || "MariaDB".contains(only))?;
    if suites.is_empty() && arguments.parts == [Part::Queries] {
        return Err(format!("--only: no query name contains '{only}'").into());
    }
    Ok(suites)
}

/// Starts MariaDB, loads both servers and measures the suites.
pub fn compare(arguments: &Arguments, suites: &[Suite]) -> Result<Vec<SuiteResult>, Failure> {
    let config = cluster::config(arguments)?;
    let api_node = config.api_nodes.first().ok_or("the cluster has no API node")?;
    let dir =
        tempfile::tempdir().map_err(|error| format!("cannot create a directory for MariaDB: {error}"))?;
    let buffer_pool_mib = arguments.query_data.scale().memory_mib();
    let process = Competitor::mariadb_for_queries(3406 + arguments.offset, dir.path(), buffer_pool_mib)?;
    println!("{}", process.told);

    let timeout = Duration::from_secs(queries::TIMEOUT_SECONDS);
    let login = Login { user: "root".into(), password: None, timeout };
    let sql = local(api_node.sql_port);
    let mut twofold = Server::find(&sql, &login)?;
    twofold.processes =
        Processes::find(&[], config.data_nodes.iter().map(|node| &node.address).chain([&sql]))?;
    let mut mariadb = Server::find(&local(process.port()), &login)?;
    mariadb.processes = Processes::find(&[process.pid()], [].into_iter())?;

    let servers = [twofold, mariadb];
    queries::load(&servers, suites, &arguments.query_schema)?;
    // Checkpoints and page flushes continue for a while after loading.
    servers.iter().for_each(|server| server.processes.rest());
    queries::measure(&servers, suites, arguments.rounds, arguments.point_reads)
}
