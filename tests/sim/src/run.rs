//! One seed, from the start of its processes to the verdict.
//!
//! 1. All processes start; a client creates the tables.
//! 2. Clients work, things go wrong, until there has been enough of both.
//! 3. Everything is healed. Within a bound all nodes have to be `up`, all outcomes known, and nothing under way.
//! 4. All rows are read, replicas are compared, and each workload judges what its users saw.

mod contents;
mod disk_tables;

use std::collections::BTreeMap;

use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::{
    access::{Grant, Scope},
    catalog::Index,
    error::ErrorCode,
    ids::{PartitionId, TransactionId},
    machine::Machine,
    message::{CatalogChange, Status},
    random::Random,
    time::{Duration, Time},
};

use crate::{
    checkers::{self, Violation},
    fault::{Faults, are_all_up, newest_view},
    history::SystemRestart,
    inquiry::{self, Inquiry},
    redis::{self, Redis},
    resize::Resizer,
    scenario::{CLOCKS_AHEAD, FAULTS_MIN, Profile, Scenario, has_relays, has_restricted_clients},
    sql::{self, Sql},
    streams::{self, Streams},
    workload::{Context, Step, WINDOW, Workload, expiry, rows},
    world::{
        Output, World,
        process::{Kind, Process, State},
        trace::Sink,
    },
};

/// How long anything may take that is not disturbed.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long the work of one round may take, and for how long of it there are faults: while management nodes never come to
/// rest there is no new view, and some work has to wait for one.
const WORK_MAX: Duration = Duration::from_secs(90);
const FAULTS_MAX: Duration = Duration::from_secs(60);
/// How often the primaries are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(7);

/// How often somebody asks what became of a commit, on average, and how soon again if that could not be said.
const ASK_EVERY: Duration = Duration::from_millis(8);
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// How many commits are asked about when all is quiet.
const QUESTIONS: usize = 60;

/// Tokens of requests that are no user's.
const OWN: u64 = u64::MAX << 32;

/// What a run was.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Of all that happened.
    pub digest: u64,
    /// Inputs of machines.
    pub steps: u64,
    /// Transactions committed.
    pub transactions: u64,
    /// Faults.
    pub faults: u64,
    /// How long it took in true time.
    pub took: Duration,
    /// Rare paths, and how often each was taken.
    pub marks: BTreeMap<String, u64>,
}

struct User {
    workload: usize,
    /// Its number in the workload.
    number: usize,
    /// The place of its client.
    client: usize,
    /// The place of the client that it has asked last.
    asked: usize,
    /// The transaction that it has asked about.
    question: Option<TransactionId>,
    /// The handles of its open snapshots.
    snapshots: Vec<u64>,
    /// Counts its requests and its sleeps: answers and wakes of another number are old.
    serial: u32,
    busy: bool,
}

struct Run<'a> {
    scenario: &'a Scenario,
    world: World,
    random: Random,
    workloads: Vec<Box<dyn Workload>>,
    /// Names of the workloads' tables.
    tables: Vec<String>,
    users: Vec<User>,
    faults: Faults,
    fault_due: Option<u64>,
    /// The restart number that users know of.
    restart: u16,
    /// When the cluster died for the last time.
    crashed: Time,
    /// When the work began.
    begun: Time,
    ending: bool,
    number: u64,
    /// The answer to the request that is no user's.
    answer: Option<(u64, Answer)>,
    own_requests: u64,
    next_look: Time,
    transactions: u64,
    inquiry: Inquiry,
    client_marks: BTreeMap<String, u64>,
    streams: Option<Streams>,
    redis: Option<Redis>,
    sql: Option<Sql>,
    resizer: Option<Resizer>,
}

/// Names of wakes that are no user's.
const FAULT: u64 = u64::MAX;
const QUESTION: u64 = u64::MAX - 1;
const STEP_FAULT: u64 = u64::MAX - 2;

/// The topology changes that a run with moves waits for, and for how long at most.
const CHANGES_MIN: u64 = 3;
const CHANGES_WITHIN: Duration = Duration::from_secs(10);

/// Runs a scenario.
///
/// # Errors
/// What was violated.
///
/// # Panics
/// Panics where a machine finds its own invariants broken, or the cluster does not come to rest.
pub fn run(scenario: &Scenario, sink: Option<Sink>) -> Result<Report, Violation> {
    let mut random = Random::new(scenario.seed ^ 0x5eed);
    let mutation = scenario.mutation.filter(|_| !scenario.control);
    let mut world = World::new(scenario.config.clone(), &scenario.workers, random.fork(), mutation, sink);
    world.redo_is_slow = scenario.leave_alone || scenario.strand;
    world.has_large_values = scenario.has_large_rows();
    world.disk_tables = scenario.disk;
    world.speed = scenario.speed;
    world.has_relays = has_relays(scenario.seed);
    world.grant = has_restricted_clients(scenario.seed).then(|| {
        Grant { name: "app".into(), scope: Scope::parse("write twofold").expect("it is valid") }.into()
    });
    if scenario.has_combined_nodes() {
        world.has_heartbeats = true;
        // The first node of each group, while there are clients. The last of several clients stays separate.
        let mut clients = world.places(Kind::Client);
        clients.truncate(clients.len().max(2) - 1);
        let firsts = world.places(Kind::Data).into_iter().step_by(scenario.config.replicas.into());
        clients.into_iter().zip(firsts).for_each(|(client, data)| world.combine(client, data));
    }
    if scenario.is_upgrade() {
        world.install_old_release();
    }
    let mut run = Run {
        scenario,
        world,
        faults: Faults::new(random.fork(), scenario),
        inquiry: Inquiry::new(random.fork()),
        random,
        workloads: Vec::new(),
        tables: Vec::new(),
        users: Vec::new(),
        fault_due: None,
        restart: 0,
        crashed: Time(0),
        begun: Time(0),
        ending: false,
        number: 0,
        answer: None,
        own_requests: 0,
        next_look: Time(0),
        transactions: 0,
        client_marks: BTreeMap::new(),
        streams: None,
        redis: None,
        sql: None,
        resizer: None,
    };
    run.start();
    run.start_sql();
    run.start_streams();
    run.resizer = scenario.moves.then(|| Resizer::new(scenario));
    let mix = scenario.mix.clone();
    run.redis = (!scenario.redis.is_empty()).then(|| Redis::start(scenario, &mut run.world));
    run.round(&mix)?;
    run.finish_redis()?;
    run.end_sql()?;
    run.finish_streams()?;
    run.finish_sql()?;
    run.finish()?;
    Ok(run.report())
}

impl Run<'_> {
    /// All processes start at about the same time, and the tables are made.
    fn start(&mut self) {
        for place in 0..self.world.processes().len() {
            let late = match self.random.below(10) {
                0 => self.random.between(100, 3000),
                _ => self.random.between(0, 200),
            };
            self.world.start_after(place, Duration::from_millis(late));
        }
        let client = self.world.places(Kind::Client)[0];
        self.until("the cluster starts", PATIENCE, |run| {
            run.client_is_ready(client, &[]) && !newest_view(&run.world).members.is_empty()
        });
        let mix = self.scenario.mix.clone();
        for (mix, _) in mix {
            let workload = self.scenario.workload(mix, 0);
            for mut table in workload.tables() {
                if self.scenario.disk.is_some() && !mix.needs_value_index() {
                    // Stubs keep indexed values, which would hide a missing read.
                    table.indexes.truncate(rows::BY_VALUE);
                }
                let (name, constraints) = (table.name.clone(), workload.constraints(&table.name));
                let change = match constraints.is_empty() {
                    true => CatalogChange::CreateTable(table),
                    false => CatalogChange::CreateConstrained { table, constraints: Box::new(constraints) },
                };
                let answer = self.ask(client, Request::Change(change.into()));
                assert!(matches!(answer, Answer::Catalog(_)), "table {name} is not made: {answer:?}");
            }
        }
    }

    /// Creates the tables of the SQL sessions.
    fn start_sql(&mut self) {
        if !self.scenario.sql.is_empty() {
            self.sql = Some(Sql::new(self.scenario, &mut self.world));
            self.until("the SQL tables are created", PATIENCE, |run| run.is_sql_idle());
        }
    }

    fn is_sql_idle(&self) -> bool {
        self.sql.iter().all(|sql| sql.is_idle(&self.world))
    }

    /// Ends the work and the faults, and waits until the SQL sessions have ended and their hidden tables are gone.
    fn end_sql(&mut self) -> Result<(), Violation> {
        let Some(sql) = &mut self.sql else { return Ok(()) };
        sql.verdict()?;
        sql.end();
        self.world.heal();
        self.ending = true;
        self.until("the SQL sessions end", PATIENCE, |run| run.is_sql_idle());
        Ok(())
    }

    /// Checks the final state of the SQL tables, and stops the API nodes.
    fn finish_sql(&mut self) -> Result<(), Violation> {
        if self.sql.is_none() {
            return Ok(());
        }
        self.settle();
        self.sql.iter_mut().for_each(|sql| sql.check(&mut self.world));
        self.until("the SQL tables are checked", PATIENCE, |run| run.is_settled());
        let sql = self.sql.take().expect("it runs");
        self.world.marks.extend(sql.marks());
        sql.verdict()
    }

    fn start_streams(&mut self) {
        self.streams = self.scenario.consumer.map(|consumer| Streams::new(self.scenario, consumer));
        self.until("the other clusters start", PATIENCE, |run| run.streams.iter().all(Streams::is_prepared));
        self.streams.iter_mut().for_each(Streams::begin);
    }

    /// Ends the work and the faults, and waits until the consumers match the cluster.
    fn finish_streams(&mut self) -> Result<(), Violation> {
        let Some(streams) = &mut self.streams else { return Ok(()) };
        streams.heal();
        self.world.heal();
        self.ending = true;
        let deadline = self.world.now() + 2 * PATIENCE;
        while let Some(explanation) =
            self.streams.as_ref().and_then(|streams| streams.difference(&self.world))
        {
            if self.world.now() > deadline {
                return Err(Violation { anomaly: "a consumer differs from its source", explanation });
            }
            let next = self.world.now() + Duration::from_millis(250);
            self.until("time passes", PATIENCE, |run| run.world.now() >= next);
        }
        let marks = self.streams.take().expect("they run").judge(&mut self.world, &self.faults);
        self.world.marks.extend(marks);
        Ok(())
    }

    /// Ends the work and the faults, checks the histories, and waits until only reachable pages are left.
    fn finish_redis(&mut self) -> Result<(), Violation> {
        let Some(redis) = &self.redis else { return Ok(()) };
        redis.end();
        self.settle();
        self.redis.as_mut().expect("it runs").read_all(&mut self.world);
        self.until("all Redis keys are read", PATIENCE, |run| run.is_settled());
        self.redis.take().expect("it runs").judge(&mut self.world, self.scenario.profile == Profile::Calm)?;
        let deadline = self.world.now() + PATIENCE;
        while let pages @ 1.. = Redis::garbage(&self.world) {
            assert!(self.world.now() < deadline, "the sweeper leaves {pages} unreachable pages");
            self.pass(Duration::from_millis(250));
            self.until("the sweeper pauses", PATIENCE, |run| run.is_settled());
        }
        Ok(())
    }

    fn client_is_ready(&self, place: usize, tables: &[String]) -> bool {
        let process = &self.world.processes()[place];
        process.state == State::Running
            && process.client_machine().is_some_and(|client| {
                client.is_ready() && tables.iter().all(|name| client.catalog().table(name).is_some())
            })
    }

    /// Asks for something that is no user's, and waits for the answer. Without faults only.
    fn ask(&mut self, client: usize, request: Request) -> Answer {
        self.own_requests += 1;
        let token = OWN | self.own_requests;
        self.answer = None;
        self.world.submit(client, token, request);
        self.until("an answer", PATIENCE, |run| run.answer.as_ref().is_some_and(|(of, _)| *of == token));
        self.answer.take().expect("just seen").1
    }

    /// Goes on until something is so.
    fn until(&mut self, what: &str, patience: Duration, condition: impl Fn(&Run<'_>) -> bool) {
        let deadline = self.world.now() + patience;
        let mut check_at = self.world.now();
        loop {
            if self.world.now() >= check_at {
                if condition(self) {
                    return;
                }
                check_at = self.world.now() + Duration::from_millis(1);
            }
            if self.world.now() >= deadline {
                self.describe_busy();
                panic!("no progress: {what}, in {patience:?}. {}", self.situation());
            }
            self.advance(check_at);
        }
    }

    fn advance(&mut self, until: Time) {
        let mut outputs = Vec::new();
        let steps = self.world.trace.steps;
        self.world.advance(until, &mut outputs);
        if let Some(resizer) = &mut self.resizer {
            if let Some(delay) = resizer.observe(&mut self.world) {
                self.world.wake_me(self.world.now() + delay, STEP_FAULT);
            }
            resizer.act(&mut self.world, self.ending || self.faults.stopped);
        }
        self.faults.watch(&mut self.world);
        // Only a step can change a node's view.
        if self.world.trace.steps != steps {
            self.faults.watch_stops(&self.world);
            self.note_restart();
        }
        if !outputs.is_empty() {
            self.on_outputs(outputs);
        }
        if let Some(streams) = &mut self.streams {
            streams.step(&mut self.world);
        }
        if let Some(sql) = &mut self.sql {
            sql.step(&mut self.world);
        }
        if self.world.now() >= self.next_look {
            self.next_look = self.world.now() + LOOK_EVERY;
            self.world.check_primaries();
            if self.scenario.profile == Profile::Calm {
                self.world.check_deadlocks();
            }
        }
    }

    fn on_outputs(&mut self, outputs: Vec<Output>) {
        // A user of a client that died with its answer has not seen it.
        let died = |of: usize| move |output: &Output| matches!(output, Output::Died { process, .. } if *process == of);
        let unseen = |output: &Output| matches!(output, Output::Answer { process, .. } if outputs.iter().any(died(*process)));
        let seen = outputs.iter().map(|output| !unseen(output)).collect::<Vec<_>>();
        for (output, _) in outputs.into_iter().zip(seen).filter(|(_, seen)| *seen) {
            self.on_output(output);
        }
    }

    /// The cluster has come back from a system restart: users begin anew with what is there now.
    fn note_restart(&mut self) {
        let nodes = self.world.processes().iter().filter_map(Process::node_machine);
        let restart = nodes.map(|node| node.view().restart).max().unwrap_or_default();
        if restart <= self.restart {
            return;
        }
        let view = newest_view(&self.world);
        let first = std::mem::replace(&mut self.restart, view.restart) == 0;
        if first {
            return;
        }
        let now = self.world.now();
        let cut = view.cuts.last().map(|cut| cut.epoch).unwrap_or_default();
        // Two losses may make one restart, and one loss two.
        let mut crashed = self.faults.lost_at.take().unwrap_or(self.crashed);
        self.crashed = crashed;
        if std::mem::take(&mut self.faults.stopped) {
            let up = view.up_members().count();
            assert_eq!(
                up,
                view.joined_groups(self.world.config()).len() * usize::from(self.world.config().replicas),
                "after a stop of the cluster each node has all: {view:?}"
            );
            // Nothing may be lost, however late it was answered.
            crashed = now + WINDOW * 2;
        }
        let restart = SystemRestart { crashed, back: now, number: view.restart, cut };
        self.world.trace.say(now, || format!("users learn of {restart:?}"));
        self.inquiry.begin_anew();
        self.redis.iter().for_each(Redis::restarted);
        self.sql.iter().for_each(|sql| sql.restarted(restart));
        for workload in &mut self.workloads {
            workload.restarted(restart);
        }
        for place in 0..self.users.len() {
            self.users[place].busy = false;
            self.close_snapshot(place);
            self.sleep(place, Duration::from_millis(1));
        }
    }

    fn close_snapshot(&mut self, place: usize) {
        let user = &mut self.users[place];
        for handle in user.snapshots.drain(..) {
            self.world.abandon(user.client, handle);
        }
    }

    fn on_output(&mut self, output: Output) {
        match output {
            Output::Answer { process, token, answer, dependency } => {
                if token & OWN == OWN {
                    self.answer = Some((token, answer));
                    return;
                }
                if token & OWN == streams::TOKENS {
                    if let Some(streams) = &self.streams {
                        streams.answered(token, answer);
                    }
                    return;
                }
                if token & OWN == redis::TOKENS {
                    if let Some(redis) = &mut self.redis {
                        redis.answered(&mut self.world, process, token, answer);
                    }
                    return;
                }
                if token & OWN == sql::TOKENS {
                    if let Some(sql) = &self.sql {
                        sql.answered(process, token, answer, dependency);
                    }
                    return;
                }
                if token & OWN == inquiry::REQUESTS {
                    if self.inquiry.answered(token, &answer, self.world.now()) {
                        self.world.wake_me(self.world.now() + ASK_AGAIN, QUESTION);
                    }
                    return;
                }
                let (place, serial) = ((token >> 32) as usize, token as u32);
                let user = &mut self.users[place];
                if user.serial != serial || !user.busy || user.asked != process {
                    return;
                }
                user.busy = false;
                self.hear(place, &answer);
                let step = self
                    .with_user(place, |workload, number, context| workload.answered(number, answer, context));
                self.go_on(place, step);
            }
            Output::Died { process, session } => {
                self.redis.iter_mut().for_each(|redis| redis.step(&mut self.world));
                self.inquiry.died(process, session, self.world.now());
                for place in 0..self.users.len() {
                    if self.users[place].client == process {
                        self.with_user(place, |workload, number, context| workload.died(number, context));
                        self.users[place].busy = false;
                        self.sleep(place, Duration::from_millis(1));
                    } else if self.users[place].busy
                        && self.users[place].asked == process
                        && self.world.processes()[self.users[place].client].state != State::Down
                    {
                        // No answer comes to a question for an outcome: it is put again.
                        self.users[place].busy = false;
                        let answer = Answer::Status(Status::Pending);
                        let step = self.with_user(place, |workload, number, context| {
                            workload.answered(number, answer, context)
                        });
                        self.go_on(place, step);
                    }
                }
            }
            Output::Wake(name @ (FAULT | STEP_FAULT)) => self.strike(name == FAULT),
            Output::Wake(redis::TOKENS) => {
                self.redis.iter_mut().for_each(|redis| redis.step(&mut self.world))
            }
            // The API nodes run after every event.
            Output::Wake(sql::TOKENS) => {}
            Output::Wake(QUESTION) => self.inquire(),
            Output::Wake(name) => {
                let (place, serial) = ((name >> 32) as usize, name as u32);
                let user = self.users.get(place);
                if user.is_some_and(|user| user.serial == serial && !user.busy) {
                    self.wake(place);
                }
            }
        }
    }

    /// Somebody is told how a commit ended: the user who made it, or one who asks.
    fn hear(&mut self, place: usize, answer: &Answer) {
        let User { asked, question, .. } = self.users[place];
        let (session, now) = (self.world.processes()[asked].incarnation, self.world.now());
        match (question, answer) {
            (Some(transaction), Answer::Status(Status::Decided(outcome))) => {
                self.inquiry.note(transaction, session, now, *outcome);
            }
            _ => {
                if self.inquiry.heard(asked, session, answer, now) && self.random.one_in(8) {
                    self.inquiry.ask_at_once(&mut self.world);
                }
            }
        }
    }

    /// Somebody asks about some commit.
    fn inquire(&mut self) {
        let clients = self.ready_clients();
        self.inquiry.ask_again(&mut self.world, &clients);
        if !self.ending {
            self.inquiry.ask(&mut self.world, &clients, false);
            self.plan_question();
        }
    }

    fn plan_question(&mut self) {
        let micros = self.random.below(2 * ASK_EVERY.as_micros() as u64);
        self.world.wake_me(self.world.now() + Duration::from_micros(micros), QUESTION);
    }

    fn ready_clients(&self) -> Vec<usize> {
        let places = self.world.places(Kind::Client).into_iter();
        places.filter(|&place| self.client_is_ready(place, &[])).collect()
    }

    fn wake(&mut self, place: usize) {
        if !self.client_is_ready(self.users[place].client, &self.tables) {
            return self.sleep(place, Duration::from_millis(10));
        }
        let step = self.with_user(place, |workload, number, context| workload.next(number, context));
        self.go_on(place, step);
    }

    fn with_user<R>(
        &mut self,
        place: usize,
        act: impl FnOnce(&mut dyn Workload, usize, Context<'_>) -> R,
    ) -> R {
        let user = &self.users[place];
        let process = &self.world.processes()[user.client];
        let nothing = Default::default();
        let catalog = process.client_machine().map_or(&nothing, |client| client.catalog());
        let context = Context {
            now: self.world.now(),
            ending: self.ending,
            random: &mut self.random,
            session: process.incarnation,
            catalog,
            version: process.client_machine().map(|client| client.cluster_version()).unwrap_or_default(),
            client: process.client_machine(),
            durability: self.scenario.config.durability,
            number: &mut self.number,
        };
        act(&mut *self.workloads[user.workload], user.number, context)
    }

    fn go_on(&mut self, place: usize, step: Step) {
        let user = &mut self.users[place];
        user.serial = user.serial.wrapping_add(1);
        let (own, token) = (user.client, (place as u64) << 32 | u64::from(user.serial));
        // Any client may be asked for an outcome.
        let client = match step {
            Step::Ask(Request::Status(_)) if self.random.one_in(3) => {
                let clients = self.world.places(Kind::Client);
                Some(*self.random.pick(&clients))
                    .filter(|&other| self.client_is_ready(other, &[]))
                    .unwrap_or(own)
            }
            _ => own,
        };
        let user = &mut self.users[place];
        user.asked = client;
        user.question = match &step {
            Step::Ask(Request::Status(token)) => Some(token.transaction),
            _ => None,
        };
        match step {
            Step::CloseSnapshot => {
                self.close_snapshot(place);
                self.go_on(place, Step::Rest);
            }
            Step::Ask(request) => {
                if let Request::OpenSnapshot { handle, .. } | Request::OpenOptimisticSnapshot { handle, .. } =
                    request
                {
                    user.snapshots.push(handle);
                }
                user.busy = true;
                self.world.submit(client, token, request);
            }
            Step::Operate(operation) => {
                user.busy = true;
                self.world.operate(client, token, operation);
            }
            Step::Rest => {
                let micros = match self.random.below(10) {
                    0 if !self.ending => self.random.below(self.scenario.rest.as_micros() as u64),
                    _ => self.random.between(1, 3_000),
                };
                self.sleep(place, Duration::from_micros(micros));
            }
        }
    }

    fn sleep(&mut self, place: usize, span: Duration) {
        let user = &mut self.users[place];
        user.serial = user.serial.wrapping_add(1);
        let name = (place as u64) << 32 | u64::from(user.serial);
        self.world.wake_me(self.world.now() + span, name);
    }

    /// Users of these workloads begin.
    fn employ(&mut self, mix: &[(crate::scenario::Mix, usize)]) {
        self.ending = false;
        self.workloads.clear();
        self.tables.clear();
        self.users.clear();
        let clients = self.world.places(Kind::Client);
        for &(mix, count) in mix {
            let workload = self.workloads.len();
            self.workloads.push(self.scenario.workload(mix, count));
            self.tables.extend(self.workloads[workload].tables().into_iter().map(|table| table.name));
            for number in 0..count {
                let client = clients[self.users.len() % clients.len()];
                // No token or wake of an earlier round is one of this.
                let serial = self.random.next_u64() as u32;
                let (asked, question) = (client, None);
                self.users.push(User {
                    workload,
                    number,
                    client,
                    asked,
                    question,
                    snapshots: Vec::new(),
                    serial,
                    busy: false,
                });
            }
        }
        for place in 0..self.users.len() {
            let micros = self.random.below(20_000);
            self.sleep(place, Duration::from_micros(micros));
        }
    }

    fn finished(&self) -> u64 {
        self.workloads
            .iter()
            .map(|workload| workload.finished())
            .chain(self.redis.iter().map(Redis::finished))
            .chain(self.sql.iter().map(Sql::finished))
            .sum()
    }

    /// Work and faults until there was enough of both.
    fn round(&mut self, mix: &[(crate::scenario::Mix, usize)]) -> Result<(), Violation> {
        self.employ(mix);
        self.sql.iter_mut().for_each(|sql| sql.begin(self.scenario));
        self.begun = self.world.now();
        if self.scenario.faults > 0 {
            self.plan_fault();
        }
        self.plan_question();
        // Each fault holds the moves up until its node is back.
        let is_shortened = self.scenario.moves && self.scenario.mutation.is_none();
        let wanted =
            if is_shortened { self.scenario.faults.min(FAULTS_MIN + 1) } else { self.scenario.faults };
        self.until("the work of a round", WORK_MAX, |run| {
            let happened = run.faults.count();
            let over = run.faults.tried > 4 * wanted || run.world.now().since(run.begun) >= FAULTS_MAX;
            // Where few can happen, or no more do, there have to be some.
            let enough = happened >= wanted || (happened >= wanted.min(FAULTS_MIN) && over);
            let has_moved =
                run.resizer.as_ref().is_none_or(|resizer| is_shortened && resizer.changes >= CHANGES_MIN)
                    || run.world.now().since(run.begun) >= CHANGES_WITHIN;
            run.finished() >= run.scenario.transactions_min() && enough && has_moved
                || run.sql.iter().any(|sql| sql.verdict().is_err())
        });
        self.transactions += self.finished();
        self.fault_due = None;
        Ok(())
    }

    fn plan_fault(&mut self) {
        // Moves wait for nodes to rejoin, so most of their faults are timed by their steps instead.
        let mean = if self.scenario.moves { 2_000_000 } else { self.scenario.fault_every.as_micros() as u64 };
        // Now and then hard upon the one before.
        let micros =
            if self.random.one_in(5) { self.random.below(20_000) } else { self.random.below(2 * mean) };
        self.fault_due = Some(FAULT);
        self.world.wake_me(self.world.now() + Duration::from_micros(micros), FAULT);
    }

    fn strike(&mut self, plans_next: bool) {
        if self.fault_due.is_none() || self.ending {
            return;
        }
        if self.world.now().since(self.begun) < FAULTS_MAX {
            let topology = self.resizer.as_ref().and_then(|_| newest_view(&self.world).topology);
            if let (Some(fault), Some(resizer), Some(topology)) =
                (self.faults.strike(&mut self.world), &mut self.resizer, topology)
            {
                resizer.note_fault(&topology, fault);
            }
            self.streams.iter_mut().for_each(Streams::strike);
            if self.scenario.disk.is_some_and(|disk| disk.converts) {
                self.convert_table();
            }
        } else {
            self.faults.tried += 1;
        }
        // Nobody sleeps while something happens.
        for place in 0..self.users.len() {
            if !self.users[place].busy {
                let micros = self.random.between(1, 3_000);
                self.sleep(place, Duration::from_micros(micros));
            }
        }
        if plans_next {
            self.plan_fault();
        }
    }

    /// Heals everything, and waits until all is quiet and known.
    fn settle(&mut self) {
        self.fault_due = None;
        self.ending = true;
        self.world.heal();
        self.until("everything heals", PATIENCE, |run| run.is_settled());
        assert!(
            self.restart == 1 || self.faults.losses > 0 || self.faults.stopped_the_last,
            "the cluster restarted though no node group was killed"
        );
    }

    /// Asks about commits of sessions that are there and of some that have ended, now and so long ago that the cluster has
    /// forgotten them. All get an answer.
    fn ask_late(&mut self) {
        self.ask_all();
        if !self.random.one_in(3) {
            return;
        }
        for place in self.world.places(Kind::Client) {
            if !self.random.one_in(3) && self.world.data_node_of(place).is_none() {
                self.end_client(place);
            }
        }
        self.until("clients come back", PATIENCE, |run| run.is_settled());
        self.ask_all();
        let millis = match self.random.below(6) {
            0 => self.random.between(60_000, 62_000),
            _ => self.random.between(10_000, 16_000),
        };
        self.pass(Duration::from_millis(millis));
        self.ask_all();
    }

    fn ask_all(&mut self) {
        let clients = self.ready_clients();
        for _ in 0..QUESTIONS {
            self.inquiry.ask(&mut self.world, &clients, true);
        }
        self.until("an answer to every question", PATIENCE, |run| run.inquiry.is_settled());
    }

    /// A client ends: in order, when it has told all workers so, or not.
    fn end_client(&mut self, place: usize) {
        if self.random.one_in(2) {
            self.world.stop(place);
            self.pass(Duration::from_millis(50));
        }
        let host = self.random.one_in(3);
        self.world.kill(place, host);
    }

    /// Nothing but time passes.
    fn pass(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while self.world.now() < end {
            self.advance(end);
        }
    }

    fn is_settled(&self) -> bool {
        let settled = |user: &User| !user.busy && self.workloads[user.workload].is_settled(user.number);
        self.users.iter().all(settled)
            && are_all_up(&self.world)
            // A node that was asked to stop stays `up` until a management leader has removed it.
            && !self.world.places(Kind::Data).into_iter().any(|place| self.world.is_to_end(place))
            && newest_view(&self.world).topology.is_none_or(|topology| topology.is_settled())
            && self.is_idle()
            && self.inquiry.is_settled()
            && self.redis.iter().all(Redis::is_idle)
            && self.is_sql_idle()
            && self.client_is_ready(self.world.places(Kind::Client)[0], &self.tables)
            && self.are_indexes_built()
    }

    /// Whether all clients know that all indexes are built, and the register has none that comes or goes.
    fn are_indexes_built(&self) -> bool {
        let processes = self.world.processes().iter();
        let mut catalogs = processes.filter_map(|process| match process.management_machine() {
            Some(node) => Some(node.register().catalog()),
            None => process.client_machine().map(|client| &**client.catalog()),
        });
        catalogs.all(|catalog| catalog.tables.iter().flat_map(|table| &table.indexes).all(Index::is_public))
    }

    /// Replicas can only be compared under one catalog: a worker that lags still has the entries of a dropped index.
    fn workers_share_catalog(&self) -> bool {
        let workers = self.world.processes().iter().flat_map(Process::worker_machines);
        let versions: Vec<u64> = workers.map(|worker| worker.catalog_version()).collect();
        versions.windows(2).all(|pair| pair[0] == pair[1])
    }

    fn is_idle(&self) -> bool {
        let processes = self.world.processes();
        processes.iter().flat_map(Process::worker_machines).all(|worker| worker.is_idle())
            && processes.iter().filter_map(Process::client_machine).all(|client| client.is_idle())
            && processes.iter().all(|process| {
                process.state == if self.world.is_removed(process) { State::Down } else { State::Running }
            })
    }

    /// Settles, reads everything, compares and judges.
    fn finish(&mut self) -> Result<(), Violation> {
        self.settle();
        self.ask_late();
        // Expired rows are freed at any time.
        self.until("all is quiet", PATIENCE, |run| run.is_settled() && run.workers_share_catalog());
        self.inquiry.judge()?;
        checkers::replicas::check(&self.replicas())?;
        self.check_stores();
        self.world.check_catalogs();
        self.check_placement();
        let rows = self.read_all();
        let now = self.world.now();
        for workload in &mut self.workloads {
            workload.judge(&rows, now)?;
        }
        self.check_copies();
        self.check_parts();
        self.check_reports();
        self.check_time()?;
        self.await_migration();
        self.check_row_files(&rows);
        Ok(())
    }

    fn await_migration(&mut self) {
        let deadline = self.world.now() + PATIENCE;
        while !self.world.manifests_are_current() {
            assert!(self.world.now() < deadline, "a manifest stays behind the cluster version");
            self.pass(Duration::from_millis(100));
        }
    }

    /// The time from which clients count expiry times has stayed near true time, whatever the wall clocks did.
    fn check_time(&self) -> Result<(), Violation> {
        let now = self.world.now();
        let (truth, elapsed) = (expiry::millis(now), now.since(Time(0)).as_millis() as u64);
        let allowed = truth - self.faults.initial_clock_lag - elapsed / 10 - 1000..=truth + CLOCKS_AHEAD;
        let times: Vec<u64> = self.world.client_times().collect();
        if !times.is_empty() && times.iter().all(|time| allowed.contains(time)) {
            return Ok(());
        }
        Err(Violation {
            anomaly: "cluster time",
            explanation: format!("clients have {times:?} at {truth} ms"),
        })
    }

    /// Writes all that busy workers and clients hold to the trace.
    fn describe_busy(&mut self) {
        let now = self.world.now();
        let workers = self.world.processes().iter().flat_map(Process::worker_machines);
        let clients = self.world.processes().iter().filter_map(Process::client_machine);
        let workers = workers.filter(|worker| !worker.is_idle()).map(|worker| format!("busy: {worker:?}"));
        let clients = clients.filter(|client| !client.is_idle()).map(|client| format!("busy: {client:?}"));
        let busy: Vec<String> = workers.chain(clients).collect();
        busy.into_iter().for_each(|text| self.world.trace.say(now, || text));
    }

    /// Where things stand, for people.
    fn situation(&self) -> String {
        let view = twofold_proto::view::View { history: Vec::new(), ..newest_view(&self.world) };
        let mut text = format!("At {:?} the view is {view:?}", self.world.now());
        for process in self.world.processes() {
            if matches!(process.kind, Kind::Angel(_)) {
                continue;
            }
            text += &format!("\n  {:?} life {} is {:?}", process.node, process.life, process.state);
            if let Some(node) = process.node_machine() {
                let view = node.view().number;
                text += &format!(", {:?} in view {view}, lease {:?}", node.state(), node.lease());
            }
            for worker in process.worker_machines() {
                let partitions = self.scenario.config.partitions;
                let serves = (0..partitions).filter(|&n| worker.serves(PartitionId(n))).count();
                let idle = if worker.is_idle() { "idle" } else { "busy" };
                text += &format!(", worker in view {} serves {serves}, {idle}", worker.view().number);
            }
            if let Some(node) = process.management_machine() {
                text += &format!(", leader {:?}", node.leader());
            }
            if let Some(client) = process.client_machine() {
                text += &format!(", view {}, {} calls", client.view().number, client.in_flight());
            }
        }
        for (place, user) in self.users.iter().enumerate() {
            let settled = self.workloads[user.workload].is_settled(user.number);
            if user.busy || !settled {
                text += &format!("\n  user {place} is busy: {}, settled: {settled}", user.busy);
            }
        }
        text + &format!("\n  {} transactions, faults {:?}", self.finished(), self.faults.happened)
    }

    fn report(mut self) -> Report {
        let totals = self.world.totals();
        let counted = [
            ("a deadlock was resolved", totals.deadlocks),
            ("a statement yielded its later locks", totals.ordered_waits),
            ("the rest of a request was postponed", totals.postponed),
            ("a write set was applied in slices", totals.applied_later),
            ("a large commit reserved an epoch", totals.reserved_epochs),
            ("a snapshot read waited for a decision", totals.snapshot_waits),
            ("a backup answered a snapshot read", totals.backup_reads),
            ("an operation waited for a lock", totals.lock_waits),
            ("a lock was waited for in vain", totals.lock_timeouts),
            ("a request was given up at its worker", totals.cancelled),
            ("a row was copied to a joining node", totals.rows_copied),
            ("a row was moved to another node group", totals.rows_moved),
            ("a row was kept by a joining node", totals.rows_kept),
            ("a row was removed from a joining node", totals.strays),
            ("a partition of a joining node had a hole", totals.holes),
            ("a partition was taken over", totals.takeovers),
            ("a transaction was in doubt", totals.in_doubt),
            ("a refusal was planted", totals.planted),
            ("a request came to a worker that did not serve", totals.not_serving),
            ("an expired row was purged", totals.purged),
            ("a row was evicted", totals.evicted),
            ("a page was swept", totals.pages_swept),
            ("a write was batched", totals.batched_writes),
            ("a batched write was promoted", totals.promoted_writes),
            ("an index was built", totals.index_builds),
            ("a row got its entry in a new unique index", totals.rows_entered),
            ("a transaction read the copy of its node group", totals.copies_read),
            ("a scan was answered", totals.scans),
            ("a step of a query scan waited for its turn", totals.scans_queued),
            (
                "an acknowledgement met another partition's write set of its number in its slot",
                totals.strayed,
            ),
        ];
        let mut marks = std::mem::take(&mut self.client_marks);
        let workers = self.world.processes().iter().flat_map(Process::worker_machines);
        let expired = workers.map(|worker| worker.store().versions().expired()).sum();
        marks.insert("a pin was dropped for lack of memory".into(), expired);
        for worker in self.world.processes().iter().flat_map(Process::worker_machines) {
            worker.figures(&mut |figure| {
                let mark = match figure.name {
                    "incremental_checkpoints" => "a checkpoint was incremental",
                    "idle_periods" => "a worker was idle",
                    "nearby_reads" => "a backup answered a committed read",
                    "delayed_writes" => "a write waited for a disk",
                    _ => return,
                };
                *marks.entry(mark.into()).or_default() += figure.value;
            });
        }
        marks.append(&mut self.inquiry.marks);
        marks.extend(self.resizer.into_iter().flat_map(|resizer| resizer.marks));
        for client in self.world.processes().iter().filter_map(Process::client_machine) {
            let counters = client.counters();
            let retried = |code: ErrorCode| client.retried().get(&code).copied().unwrap_or(0);
            for (name, count) in [
                ("an outcome was asked for", counters.asked),
                ("a TC had nothing of a transaction that it was asked about", counters.disowned),
                ("an outcome was reported as pending", counters.pending),
                ("an outcome was learned late", counters.learned),
                ("a reply was recovered with its outcome", counters.recovered),
                ("a read was sent again", counters.resent),
                ("a large value was replaced while it was read", counters.large_rereads),
                ("a link was given up by a worker", counters.links_renewed),
                ("a transaction was tried again after a deadlock", retried(ErrorCode::Deadlock)),
                (
                    "a transaction was tried again after its primary changed",
                    retried(ErrorCode::PrimaryChanged),
                ),
            ] {
                *marks.entry(name.to_string()).or_default() += count;
            }
        }
        let of_users = self.workloads.iter().flat_map(|workload| workload.marks());
        let named = self.world.marks.iter().chain(of_users).map(|(name, count)| (name.to_string(), *count));
        let faults = self.faults.happened.iter().map(|(name, count)| (name.to_string(), *count));
        marks.extend(counted.map(|(name, count)| (name.to_string(), count)));
        marks.extend(named.chain(faults));
        Report {
            digest: self.world.trace.digest.value(),
            steps: self.world.trace.steps,
            transactions: self.transactions,
            faults: self.faults.count(),
            took: self.world.now().since(Time(0)),
            marks,
        }
    }
}
