//! The rows of the system table `twofold.api_memory`.

use std::collections::BTreeMap;

use twofold_expr::value::Datum;
use twofold_proto::ids::NodeId;
use twofold_sql_accounts::{account::Identity, privilege::Privilege};

use super::{Account, Budget, Connection, NODE, Pool, Purpose, User};
use crate::host;

/// The rows that `reader` may see. As in the process list, those of the node and of other users need PROCESS.
pub fn rows(node: NodeId, reader: &Identity) -> Vec<Vec<Datum>> {
    let sees_all = reader.grants.has(Privilege::Process);
    let is_own = |user: &User| user.name == reader.account;
    let mut accounts: Vec<_> =
        NODE.connections().iter().flat_map(|connection| connection.accounts()).collect();
    accounts.retain(|account| sees_all || account.user.as_deref().is_some_and(is_own));

    let mut rows = Vec::new();
    let mut add = |level: &str, user: Option<&User>, connection, pool, bytes: usize, limit: usize| {
        let mut row = vec![Datum::UInt(node.0.into()), level.into()];
        row.push(user.map_or(Datum::Null, |user| Datum::Text(user.name.plain())));
        row.extend(describe(connection));
        let limit = if limit == usize::MAX { Datum::Null } else { Datum::UInt(limit as u64) };
        row.extend([name(pool).into(), Datum::UInt(bytes as u64), limit]);
        rows.push(row);
    };
    if sees_all {
        let working = NODE.budget(Pool::Working);
        add("node", None, None, Pool::Working, working.used(), working.limit());
        for purpose in Purpose::ALL.into_iter().filter(|purpose| *purpose != Purpose::RedisBacklog) {
            let bytes = accounts.iter().map(|account| account.bytes(purpose)).sum();
            add("node", None, None, Pool::Only(purpose), bytes, limit(super::own_account(), purpose));
        }
    }
    let users = accounts.iter().filter_map(|account| account.user.as_deref());
    for user in users.map(|user| (&user.name, user)).collect::<BTreeMap<_, _>>().into_values() {
        add("user", Some(user), None, Pool::Working, user.quota.used(), user.quota.limit());
    }
    for account in &accounts {
        let (user, connection) = (account.user.as_deref(), Some(&*account.connection));
        for purpose in Purpose::ALL {
            if let bytes @ 1.. = account.bytes(purpose) {
                add("request", user, connection, Pool::Only(purpose), bytes, limit(account, purpose));
            }
        }
    }
    rows
}

fn limit(account: &Account, purpose: Purpose) -> usize {
    account.budgets(purpose).map(Budget::limit).min().unwrap_or(usize::MAX)
}

/// The columns `protocol`, `connection_id`, `host` and `state`.
fn describe(connection: Option<&Connection>) -> [Datum; 4] {
    let client = connection.and_then(|connection| {
        let (label, peer) = (&connection.label, connection.label.peer?);
        let state = match connection {
            _ if connection.is_evicted() => "closing",
            _ if connection.is_stalled() => "stalled",
            _ if connection.is_sending() => "sending",
            _ if connection.is_receiving() => "receiving",
            _ => "active",
        };
        let host = Datum::Text(format!("{}:{}", host(peer), peer.port()));
        Some([label.protocol?.into(), Datum::UInt(label.id), host, state.into()])
    });
    client.unwrap_or([const { Datum::Null }; 4])
}

fn name(pool: Pool) -> &'static str {
    match pool {
        Pool::Working => "working",
        Pool::Only(Purpose::Statements) => "statements",
        Pool::Only(Purpose::RedisBuffers) => "redis_buffers",
        Pool::Only(Purpose::RedisCopies) => "redis_copies",
        Pool::Only(Purpose::Scripts) => "scripts",
        Pool::Only(Purpose::Interpreters) => "interpreters",
        Pool::Only(Purpose::HttpBodies) => "http_bodies",
        Pool::Only(Purpose::GrpcRequests) => "grpc_requests",
        Pool::Only(Purpose::PartialRequests) => "partial_requests",
        Pool::Only(Purpose::Results) => "results",
        Pool::Only(Purpose::RedisBacklog) => "redis_backlog",
    }
}
