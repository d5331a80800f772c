//! Client tracking: the keys that this API node's clients may have cached, and the messages that invalidate them.
//!
//! A key is registered before it is read. Writes through this node invalidate it at once, and all others when they appear in the
//! [change stream](super::changes). As in Redis, keys are tracked by name, whatever their database.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ops::Bound,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use twofold_apinode_common::lock;
use twofold_redis::{
    fault::{Fault, check_size},
    layout::KEY_BYTES_MAX,
    number,
    resp::Output,
    spec::{Class, Command},
};
use twofold_redis_engine::Stop;

use super::{
    changes::Demand,
    clients::{Client, Signal},
    pubsub::{Message, Requires},
    session::Session,
    stats::Stats,
    words::{excerpt, keyword},
};

/// The greatest size of the table. Beyond its size, keys are invalidated although they have not changed.
pub(super) const KEYS_MAX: usize = 1_000_000;
const BYTES_MAX: usize = 256 << 20;
const KEY_OVERHEAD: usize = 96;
const PREFIXES_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Mode {
    /// Tracks all keys that the client reads.
    #[default]
    Reads,
    OptIn,
    OptOut,
    Broadcast,
}

/// The options of `CLIENT TRACKING`.
#[derive(Clone, Default)]
struct Options {
    mode: Mode,
    skips_own_writes: bool,
    /// The connection that gets the messages instead.
    redirect: Option<Arc<Client>>,
    prefixes: Vec<Vec<u8>>,
}

/// A connection with tracking enabled.
pub(super) struct Tracker {
    client: Arc<Client>,
    options: Mutex<Options>,
    _demand: Demand,
}

#[derive(Default)]
struct Table {
    trackers: BTreeMap<u64, Arc<Tracker>>,
    /// The IDs of the trackers in broadcast mode.
    broadcasting: Vec<u64>,
    keys: BTreeMap<Box<[u8]>, Vec<Weak<Tracker>>>,
    /// The trackers in `keys`, and the size of both.
    items: usize,
    bytes: usize,
}

/// The keys for each tracker in broadcast mode, prefix and database.
type Unsent = BTreeMap<(u64, usize, u8), Vec<Vec<u8>>>;

thread_local! {
    /// Holds keys until the writer's task has reported all of its own. Another thread would split its message.
    static UNSENT: RefCell<Unsent> = RefCell::default();
}

pub(super) struct Tracking {
    table: Mutex<Table>,
    /// Whether there are trackers, which spares writes the lock.
    is_active: AtomicBool,
    /// `tracking-table-max-keys`
    keys_max: AtomicUsize,
}

impl Default for Tracking {
    fn default() -> Tracking {
        Tracking { table: Mutex::default(), is_active: false.into(), keys_max: KEYS_MAX.into() }
    }
}

impl Tracker {
    /// Invalidates keys, or everything.
    fn send(&self, keys: Option<(Requires, &[&[u8]])>, stats: &Stats) {
        let (target, mut out) =
            (lock(&self.options).redirect.clone().unwrap_or_else(|| self.client.clone()), Output::default());
        if target.id != self.client.id && target.has(Signal::Close) {
            out.array(2);
            out.bulk(b"tracking-redir-broken");
            out.count(target.id);
            let is_resp3 = self.client.details().is_resp3;
            return if is_resp3 {
                self.client.deliver(&Message::encoded(out, Requires::Nothing, 1), stats)
            };
        }
        let (is_resp3, is_subscriber) = Some(target.details())
            .map(|details| (details.is_resp3, details.subscriptions != [0; 3]))
            .unwrap_or_default();
        let words: &[&[u8]] = match (is_resp3, is_subscriber && target.id != self.client.id) {
            (true, _) => &[b"invalidate"],
            (false, true) => &[b"message", b"__redis__:invalidate"],
            (false, false) => return,
        };
        out.array(words.len() as u64 + 1);
        words.iter().for_each(|word| out.bulk(word));
        match keys {
            Some((_, keys)) => out.bulks(keys),
            None if is_resp3 => out.bytes.extend(b"_\r\n"),
            None => out.null(),
        }
        target.deliver(
            &Message::encoded(out, keys.map_or(Requires::Nothing, |(requires, _)| requires), 1),
            stats,
        );
    }
}

impl Table {
    /// Invalidates keys until at most so many are left. Taking the neighbors of a new key spreads the evictions.
    fn shrink(&mut self, most: usize, near: &[u8], stats: &Stats) {
        while self.keys.len() > most || self.bytes >= BYTES_MAX {
            let after = self.keys.range::<[u8], _>((Bound::Excluded(near), Bound::Unbounded)).next();
            let Some(victim) = after.or(self.keys.first_key_value()).map(|(key, _)| key.clone()) else {
                break;
            };
            for tracker in self.remove_key(&victim).iter().filter_map(Weak::upgrade) {
                tracker.send(Some((Requires::Nothing, &[&victim])), stats);
            }
        }
    }

    fn remove_key(&mut self, key: &[u8]) -> Vec<Weak<Tracker>> {
        let Some(trackers) = self.keys.remove(key) else { return Vec::new() };
        self.items -= trackers.len();
        self.bytes -= KEY_OVERHEAD + key.len() + size_of_val(&trackers[..]);
        trackers
    }

    fn add_key(&mut self, key: &[u8], tracker: &Arc<Tracker>) {
        if self
            .keys
            .get(key)
            .is_some_and(|trackers| trackers.iter().any(|own| own.as_ptr() == Arc::as_ptr(tracker)))
        {
            return;
        }
        let mut trackers = self.remove_key(key);
        trackers.retain(|tracker| tracker.strong_count() > 0);
        trackers.push(Arc::downgrade(tracker));
        self.items += trackers.len();
        self.bytes += KEY_OVERHEAD + key.len() + size_of_val(&trackers[..]);
        self.keys.insert(key.into(), trackers);
    }
}

impl Tracking {
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::SeqCst)
    }

    pub fn clients(&self) -> usize {
        lock(&self.table).trackers.len()
    }

    /// The numbers of tracked keys, of their clients and of prefixes.
    pub fn totals(&self) -> [usize; 3] {
        let table = lock(&self.table);
        let prefixes = table.broadcasting.iter().map(|id| lock(&table.trackers[id].options).prefixes.len());
        [table.keys.len(), table.items, prefixes.sum()]
    }

    pub fn keys_max(&self) -> usize {
        self.keys_max.load(Ordering::Relaxed)
    }

    /// `most` must be from 1 to [`KEYS_MAX`].
    pub fn set_keys_max(&self, most: usize, stats: &Stats) {
        self.keys_max.store(most, Ordering::Relaxed);
        lock(&self.table).shrink(most, b"", stats);
    }

    /// Adds, updates or removes the tracker of a client.
    pub fn set(&self, id: u64, tracker: Option<&Arc<Tracker>>) {
        let mut table = lock(&self.table);
        table.broadcasting.retain(|&own| own != id);
        table
            .broadcasting
            .extend(tracker.filter(|tracker| lock(&tracker.options).mode == Mode::Broadcast).map(|_| id));
        match tracker {
            Some(tracker) => table.trackers.insert(id, tracker.clone()),
            None => table.trackers.remove(&id),
        };
        if table.trackers.is_empty() {
            *table = Table::default();
        }
        self.is_active.store(!table.trackers.is_empty(), Ordering::SeqCst);
    }

    /// Registers the keys of a command that is about to run, if it only reads.
    pub fn register(&self, tracker: &Arc<Tracker>, command: &Command<'_>, stats: &Stats) {
        if command.spec.writes() || !matches!(command.spec.class, Class::Data | Class::Blocking) {
            return;
        }
        let mut table = lock(&self.table);
        for key in command.keys().into_iter().filter(|key| key.len() <= KEY_BYTES_MAX) {
            if !table.keys.contains_key(key) || table.bytes >= BYTES_MAX {
                table.shrink(self.keys_max() - 1, key, stats);
            }
            table.add_key(key, tracker);
        }
    }

    /// Reports a change of a key. `writer` is the ID of the client that has made it, if that is connected to this node.
    pub fn invalidate(self: &Arc<Self>, db: u8, key: &[u8], writer: Option<u64>, stats: &Arc<Stats>) {
        let mut table = lock(&self.table);
        let is_skipped =
            |tracker: &Tracker| Some(tracker.client.id) == writer && lock(&tracker.options).skips_own_writes;
        for tracker in table.remove_key(key).iter().filter_map(Weak::upgrade) {
            // Its write may have been combined with that of another client, which is reported next.
            if is_skipped(&tracker) {
                table.add_key(key, &tracker)
            } else {
                tracker.send(Some((Requires::Nothing, &[key])), stats)
            }
        }
        let Table { trackers, broadcasting, .. } = &*table;
        for (id, tracker) in
            broadcasting.iter().map(|id| (*id, &trackers[id])).filter(|(_, tracker)| !is_skipped(tracker))
        {
            let Some(prefix) =
                lock(&tracker.options).prefixes.iter().position(|prefix| key.starts_with(prefix))
            else {
                continue;
            };
            if UNSENT.with_borrow(Unsent::is_empty) {
                let (tracking, stats) = (self.clone(), stats.clone());
                tokio::task::spawn_local(async move { tracking.broadcast(&stats) });
            }
            UNSENT.with_borrow_mut(|unsent| unsent.entry((id, prefix, db)).or_default().push(key.to_vec()));
        }
    }

    /// Sends the keys that have been collected for clients in broadcast mode.
    pub fn broadcast(&self, stats: &Stats) {
        for ((id, _, db), keys) in UNSENT.take() {
            let keys: Vec<_> = keys.iter().map(Vec::as_slice).collect();
            lock(&self.table)
                .trackers
                .get(&id)
                .inspect(|tracker| tracker.send(Some((Requires::Database(db), &keys)), stats));
        }
    }

    pub fn invalidate_all(&self, stats: &Stats) {
        let mut table = lock(&self.table);
        (table.keys, table.items, table.bytes) = (BTreeMap::new(), 0, 0);
        table.trackers.values().for_each(|tracker| tracker.send(None, stats));
    }

    /// Closes the connections whose caches can no longer be invalidated.
    pub fn disconnect_all(&self) {
        for tracker in lock(&self.table).trackers.values() {
            lock(&tracker.options)
                .redirect
                .iter()
                .chain([&tracker.client])
                .for_each(|client| client.signal(Signal::Close));
        }
    }
}

fn refuse<T>(text: &str) -> Result<T, Fault> {
    Err(Fault::reply(format!("ERR {text}")))
}

impl Options {
    /// Adds prefixes, none of which may be the start of another.
    fn add_prefixes(&mut self, prefixes: &[&[u8]]) -> Result<(), Fault> {
        let known = self.prefixes.len();
        for prefix in prefixes {
            check_size("a prefix", prefix.len(), KEY_BYTES_MAX)?;
            match self
                .prefixes
                .iter()
                .position(|other| other.starts_with(prefix) || prefix.starts_with(other))
            {
                Some(at) if at < known && prefix.is_empty() && self.prefixes[at].is_empty() => {}
                Some(at) => {
                    let (new, old) = (excerpt(prefix), excerpt(&self.prefixes[at]));
                    let (first, kind, second) =
                        if at < known { (new, "an existing", old) } else { (old, "another provided", new) };
                    return refuse(&format!(
                        "Prefix '{first}' overlaps with {kind} prefix '{second}'. Prefixes for a single client must not overlap."
                    ));
                }
                None if self.prefixes.len() == PREFIXES_MAX => {
                    return refuse(&format!("a client can track at most {PREFIXES_MAX} prefixes"));
                }
                None => self.prefixes.push(prefix.to_vec()),
            }
        }
        Ok(())
    }
}

impl Session {
    /// The connection's tracker, if the keys that it reads next must be registered.
    #[inline]
    pub fn reading_tracker(&self) -> Option<&Arc<Tracker>> {
        self.tracker.as_ref().filter(|tracker| match lock(&tracker.options).mode {
            Mode::Reads => true,
            Mode::OptIn => self.has_caching_hint,
            Mode::OptOut => !self.has_caching_hint,
            Mode::Broadcast => false,
        })
    }

    #[inline]
    pub fn track(&self, commands: &[Command<'_>]) {
        if let Some(tracker) = self.reading_tracker() {
            commands.iter().for_each(|command| {
                self.thread.server.tracking.register(tracker, command, &self.thread.stats)
            });
        }
    }

    pub fn stop_tracking(&mut self) {
        if self.tracker.take().is_some() {
            self.thread.server.tracking.set(self.client.id, None);
            (self.client.details().redirect, self.has_caching_hint) = (None, false);
        }
    }

    /// `CLIENT TRACKING`
    pub async fn set_tracking(&mut self, switch: &[u8], words: &[&[u8]]) -> Result<(), Stop> {
        let options = self.parse_tracking(words)?;
        match keyword(switch).as_str() {
            "on" => self.start_tracking(options?).await?,
            "off" => self.stop_tracking(),
            _ => return Err(Fault::SYNTAX.into()),
        }
        self.output.ok();
        Ok(())
    }

    /// The inner error concerns the combination of options, which does not matter for turning tracking off.
    fn parse_tracking(&self, mut words: &[&[u8]]) -> Result<Result<Options, Fault>, Fault> {
        let (mut options, mut prefixes, mut modes) = (Options::default(), Vec::new(), Vec::new());
        while let Some(word) = words.split_off_first() {
            match keyword(word).as_str() {
                "bcast" => modes.push(Mode::Broadcast),
                "optin" => modes.push(Mode::OptIn),
                "optout" => modes.push(Mode::OptOut),
                "noloop" => options.skips_own_writes = true,
                "prefix" => prefixes.push(*words.split_off_first().ok_or(Fault::SYNTAX)?),
                "redirect" if options.redirect.is_some() => {
                    return refuse("A client can only redirect to a single other client");
                }
                "redirect" => {
                    options.redirect = Some(self.own_client(words.split_off_first().ok_or(Fault::SYNTAX)?)?)
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        Ok(self.combine_tracking(options, &modes, &prefixes))
    }

    /// Another user must not learn which keys this one reads.
    fn own_client(&self, id: &[u8]) -> Result<Arc<Client>, Fault> {
        let (id, account) = (number::integer(id)?, &self.user()?.identity.account);
        let client = self
            .thread
            .server
            .clients
            .get(id as u64)
            .filter(|client| client.details().account.as_ref() == Some(account));
        client.map_or_else(|| refuse("The client ID you want redirect to does not exist"), Ok)
    }

    fn combine_tracking(
        &self,
        mut options: Options,
        modes: &[Mode],
        prefixes: &[&[u8]],
    ) -> Result<Options, Fault> {
        let (old, broadcasts) = (
            self.tracker.as_ref().map(|tracker| lock(&tracker.options).clone()),
            modes.contains(&Mode::Broadcast),
        );
        let switch =
            "before disabling tracking for this client, and then re-enabling it with a different mode.";
        options.mode = modes.first().copied().unwrap_or_default();
        match old.as_ref().map(|old| old.mode) {
            _ if !broadcasts && !prefixes.is_empty() => {
                return refuse("PREFIX option requires BCAST mode to be enabled");
            }
            Some(old) if (old == Mode::Broadcast) != broadcasts => {
                return refuse(&format!("You can't switch BCAST mode on/off {switch}"));
            }
            _ if modes.iter().all(|&mode| mode == options.mode) => {}
            _ if broadcasts => return refuse("OPTIN and OPTOUT are not compatible with BCAST"),
            _ => return refuse("You can't use both OPTIN and OPTOUT"),
        }
        if old
            .as_ref()
            .is_some_and(|old| old.mode != options.mode && ![old.mode, options.mode].contains(&Mode::Reads))
        {
            return refuse(&format!("You can't switch OPTIN/OPTOUT mode {switch}"));
        }
        options.prefixes = old.unwrap_or_default().prefixes;
        options
            .add_prefixes(if broadcasts && prefixes.is_empty() { &[b""] } else { prefixes })
            .map(|()| options)
    }

    async fn start_tracking(&mut self, options: Options) -> Result<(), Stop> {
        let (server, redirect) =
            (&self.thread.server, options.redirect.as_ref().map_or(0, |target| target.id));
        let tracker = match self.tracker.take() {
            Some(tracker) => tracker,
            None => {
                let demand = server.changes.demand().await?;
                Arc::new(Tracker { client: self.client.clone(), options: Mutex::default(), _demand: demand })
            }
        };
        *lock(&tracker.options) = options;
        server.tracking.set(self.client.id, Some(&tracker));
        (self.client.details().redirect, self.tracker) = (Some(redirect), Some(tracker));
        Ok(())
    }

    /// `CLIENT CACHING`
    pub fn set_caching(&mut self, answer: &[u8]) -> Result<(), Fault> {
        match (keyword(answer).as_str(), self.tracker.as_ref().map(|tracker| lock(&tracker.options).mode)) {
            (_, None) => {
                return refuse(
                    "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
                );
            }
            ("yes", Some(Mode::OptIn)) | ("no", Some(Mode::OptOut)) => self.has_caching_hint = true,
            ("yes", _) => {
                return refuse("CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
            }
            ("no", _) => {
                return refuse("CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
            }
            _ => return Err(Fault::SYNTAX),
        }
        self.output.ok();
        Ok(())
    }

    /// `CLIENT TRACKINGINFO`
    pub fn describe_tracking(&mut self) {
        let options = self.tracker.as_ref().map(|tracker| lock(&tracker.options).clone());
        let (is_on, Options { mode, skips_own_writes, redirect, prefixes }) =
            (options.is_some(), options.unwrap_or_default());
        let flags = [
            (true, if is_on { "on" } else { "off" }),
            (mode == Mode::Broadcast, "bcast"),
            (mode == Mode::OptIn, "optin"),
            (mode == Mode::OptOut, "optout"),
            (self.has_caching_hint, if mode == Mode::OptIn { "caching-yes" } else { "caching-no" }),
            (skips_own_writes, "noloop"),
            (redirect.as_ref().is_some_and(|target| target.has(Signal::Close)), "broken_redirect"),
        ];
        let (out, flags) = (&mut self.output, flags.iter().filter(|(is_set, _)| *is_set));
        out.map(3);
        out.bulk(b"flags");
        out.set(flags.clone().count() as u64);
        flags.for_each(|(_, flag)| out.bulk(flag.as_bytes()));
        out.bulk(b"redirect");
        out.integer(if is_on { redirect.map_or(0, |target| target.id as i64) } else { -1 });
        out.bulk(b"prefixes");
        out.bulks(&prefixes);
    }
}
