//! Users. They are rows of `mysql.user`, so all API nodes know them at once. `root` is there without a row, too: for the
//! node's own Unix user and without a password, or from everywhere with that of a file.

use std::{
    net::{Ipv4Addr, SocketAddr},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use twofold_client_driver::{handle::Handle, scan};
use twofold_cluster_client::request;
use twofold_expr::{error::SqlError, value::Datum};
use twofold_proto::{
    error::{Error, ErrorCode},
    operation::{Columns, Operation, OperationKind},
    row::{
        key::encode_key,
        value::{Value, ValueRef},
    },
};
use twofold_runtime::Origin;
use twofold_sql_accounts::{
    account::{Account, Identity, LOCALHOST, ROOT},
    name::TableName,
    role::RoleGraph,
};
use twofold_sql_bind::{PRIMARY, table::rows, tree::BoundTable};
use twofold_sql_runner::accounts::user::{NAME_MAX, TABLE, User, users_of};
use twofold_sql_wire::password::StoredPassword;

use super::{
    Authenticator,
    access::{Login, Principal, Way},
    is_local_owner,
    logins::{AccountWatch, Disconnect},
};
use crate::host;

/// The deadline for reading accounts to check them for changes.
const READ_TIME: Duration = Duration::from_secs(1);

/// The user of a client that says its name and password as they are; `root` without one, where it says nothing.
pub(super) async fn identify(
    auth: &Authenticator,
    handle: &Handle,
    login: Option<Login>,
    way: Way,
) -> Result<Principal, Error> {
    let is_silent = login.is_none();
    let (name, password) = login.unwrap_or_else(|| (ROOT.into(), Vec::new()));
    let find = async |peer| match auth.find_user(handle, &name, peer).await {
        Ok(found) => Ok(found),
        Err(SqlError { failure: Some(failure), .. }) => Err(failure.error.clone()),
        Err(error) => Err(Error::new(ErrorCode::Internal, error.to_string())),
    };
    let mut found = find(way.peer).await?;
    // Like Redis and memcached themselves, their ports serve all local users until a password is set.
    let is_guest = way.is_cache && name == ROOT;
    let is_open = is_silent && auth.settings.insecure && (is_guest || way.origin != Origin::OtherUser);
    // The password of either account stops the client.
    if is_open && found.as_ref().is_none_or(|user| user.password.is_none()) {
        found = find((Ipv4Addr::LOCALHOST, 0).into()).await?;
    }
    let is_trusted =
        || is_open || is_local_owner(way.peer, if is_guest { Origin::Owner } else { way.origin });
    let knows = |stored: &StoredPassword| stored.is(&password);
    let said = Account::new(&*name, host(way.peer));
    let user = found.filter(|user| user.admits(is_trusted, way.is_encrypted, !password.is_empty(), knows));
    let user = user.ok_or_else(|| {
        let text = match is_silent {
            true if way.origin == Origin::OtherUser && !way.is_cache => {
                "authentication required for other Unix users than the API node's".into()
            }
            true => format!("authentication required for connections from {}", host(way.peer)),
            false => format!("authentication failed for user {said}"),
        };
        Error::new(ErrorCode::NotKnown, text)
    })?;
    if user.is_locked {
        return Err(Error::new(ErrorCode::NotKnown, format!("the account of user {said} is locked")));
    }
    let share = auth.usage.share(&user.account, user.limits);
    let watch = auth.watch(&user, way.is_encrypted, None);
    let signer = auth.token_key.signer(&user.account, user.id);
    let signer = if is_silent && user.grants.all { signer.trusting() } else { signer };
    Ok(Principal {
        is_guest: is_guest && way.origin == Origin::OtherUser && user.password.is_none(),
        identity: Identity { said, grants: user.default_grants(), account: user.account },
        share,
        handle: handle.clone(),
        durability: None,
        watch,
        signer,
    })
}

impl Authenticator {
    /// The user that is meant by this name from there, if there is one.
    pub async fn find_user(
        &self,
        handle: &Handle,
        name: &str,
        peer: SocketAddr,
    ) -> Result<Option<User>, SqlError> {
        if let (ROOT, Some(password)) = (name, &self.settings.password) {
            return Ok(Some(User { password: Some(password.clone()), ..User::root("%") }));
        }
        let mut users = users_of(name, &rows_named(handle, name).await?);
        users.retain(|user| user.account.comes_from(peer.ip()));
        let mut found = users.into_iter().max_by_key(|user| user.account.precision());
        if let Some(user) = &mut found {
            inherit(handle, user, &mut RoleGraph::new()).await?;
        }
        Ok(found)
    }

    /// Starts to follow changes of a connection's account.
    pub fn watch(
        &self,
        user: &User,
        is_encrypted: bool,
        connection: Option<Arc<dyn Disconnect>>,
    ) -> AccountWatch {
        // With --sql-password-file, root does not come from the table.
        if user.account.user == ROOT && self.settings.password.is_some() {
            return AccountWatch::default();
        }
        self.logins.register(user, is_encrypted, connection)
    }
}

/// The committed rows of all accounts with this user name.
async fn rows_named(handle: &Handle, name: &str) -> Result<Vec<Vec<Datum>>, SqlError> {
    let tables = handle.tables().newest();
    let Ok(schema) = tables.table(TABLE) else { return Ok(Vec::new()) };
    if name.chars().count() > NAME_MAX as usize {
        return Ok(Vec::new());
    }
    let by_name = scan::ByIndex {
        name: PRIMARY.into(),
        equal: vec![Value::from(name.to_owned())],
        lower: Bound::Unbounded,
        upper: Bound::Unbounded,
        descending: false,
    };
    let columns: Vec<u16> = (0..schema.columns.len() as u16).collect();
    let program = twofold_cluster_client::scan::program(&columns, &Default::default(), None);
    let mut steps = scan::Steps::new(handle, schema, program, 0, 0);
    // A table that an earlier version created may lack the index.
    if schema.index_named(PRIMARY).is_some() {
        steps = steps.by_index(by_name.ranges(schema, tables.partitions)?);
    }
    let table = BoundTable::new(TableName::from_catalog(TABLE), None, schema.clone());
    let mut found = Vec::new();
    while let Some(step) = steps.next().await? {
        for result in step.rows.iter() {
            found.extend(rows::row(&table, &columns, result?)?.filter(|row| row[0].text() == name));
        }
    }
    Ok(found)
}

/// Looks up the privileges of a user's roles. `graph` has the roles that were read for other users.
async fn inherit(handle: &Handle, user: &mut User, graph: &mut RoleGraph) -> Result<(), SqlError> {
    while let unread @ [_, ..] = &user.roles.unread(graph)[..] {
        for (role, row) in unread.iter().zip(read_rows(handle, unread).await?) {
            graph.insert(role.clone(), row?.map(|role| (role.grants, role.roles)).unwrap_or_default());
        }
    }
    user.roles.inherit(graph);
    Ok(())
}

/// Reads each account, with the privileges of its roles.
pub async fn read_users(
    handle: &Handle,
    accounts: &[Account],
) -> Result<Vec<Result<Option<User>, SqlError>>, SqlError> {
    let (mut users, mut graph) = (read_rows(handle, accounts).await?, RoleGraph::new());
    for found in &mut users {
        if let Ok(Some(user)) = found
            && let Err(error) = inherit(handle, user, &mut graph).await
        {
            *found = Err(error);
        }
    }
    Ok(users)
}

/// Reads the committed row of each account. It takes no locks and skips admission, so that load does not delay a revocation.
async fn read_rows(
    handle: &Handle,
    accounts: &[Account],
) -> Result<Vec<Result<Option<User>, SqlError>>, SqlError> {
    let implicit = |account: &Account| {
        (account.user == ROOT && account.host == LOCALHOST).then(|| User::root(LOCALHOST))
    };
    let Ok(schema) = handle.tables().newest().table(TABLE).cloned() else {
        return Ok(accounts.iter().map(implicit).map(Ok).collect());
    };
    let columns: Vec<u16> = (0..schema.columns.len() as u16).collect();
    let mut reads = request::Operations::default();
    for Account { user, host } in accounts {
        let mut key = Vec::new();
        let values = [ValueRef::from(user.as_str()), ValueRef::from(host.as_str())];
        encode_key(&schema, &values, &mut key).map_err(|refusal| refusal.error(&schema, None))?;
        let mut read = Operation::new(OperationKind::Read, &schema, key).map_err(Error::from)?;
        read.before = Columns::List(columns.clone());
        read.encode(&mut reads.bytes);
        reads.count += 1;
    }
    let options = request::Options { deadline: Some(READ_TIME), ..request::Options::default() };
    let (results, _held) = handle.execute_admitted(reads, options, Ok(None)).await;
    let table = BoundTable::new(TableName::from_catalog(TABLE), None, schema);
    let users = accounts.iter().zip(results.iter()).map(|(account, result)| {
        let row = rows::row(&table, &columns, result?)?;
        Ok(row.and_then(|row| User::from_row(&account.user, &row)).or_else(|| implicit(account)))
    });
    Ok(users.collect())
}
