//! Documents are written while full-text, multi-valued and vector indexes are searched, dropped and built again. A search through an
//! index returns the rows of a table scan in the same snapshot.

use std::{future::poll_fn, pin::pin};

use twofold_cluster_client::request::Request;
use twofold_proto::{
    catalog::{Index, IndexMethod, redefine::Redefinition},
    ids::IndexId,
    message::CatalogChange,
    random::Random,
    search::{Method, centroids::Centroids, vector::Metric},
};
use twofold_sql_exec::Pending;
use twofold_sql_runner::Cluster;

use super::{
    Outcome, Work,
    session::{Problem, Rows, Session, expect},
};
use crate::history::SystemRestart;

const TABLE: &str = "documents";
/// The indexes `grams` and [`TRAINED`] come and go. `near` has no centroids, so no search uses it.
const DEFINITION: &str = "CREATE TABLE documents (id BIGINT UNSIGNED PRIMARY KEY, revision BIGINT NOT NULL,
    title VARCHAR(100), body VARCHAR(200), tags JSON, v VECTOR(3) NOT NULL,
    FULLTEXT words (body), KEY tagged ((CAST(tags->'$.n' AS UNSIGNED ARRAY))), VECTOR INDEX near (v))";
const TRAINED: &str = "trained";
const IGNORED: &str = "IGNORE INDEX (words, tagged)";
const DOCUMENTS: u64 = 80;
const DIMENSIONS: usize = 3;
const LISTS: u32 = 12;
const WORDS: [&str; 8] = ["plum", "plums", "Plumber", "cherry", "melon", "lemon", "nut", "the"];
const WRONG: &str = "a search differs from a scan";

pub struct Searches;

/// Joins between `least` and `most` random items.
fn some(
    random: &mut Random,
    (least, most): (u64, u64),
    by: &str,
    item: impl Fn(&mut Random) -> String,
) -> String {
    (0..random.between(least, most)).map(|_| item(random)).collect::<Vec<_>>().join(by)
}

fn word(random: &mut Random) -> String {
    random.pick(&WORDS).to_string()
}

fn prose(random: &mut Random) -> String {
    if random.one_in(10) { "NULL".into() } else { format!("'{}'", some(random, (0, 6), " ", word)) }
}

fn numbers(random: &mut Random, least: u64) -> String {
    format!("[{}]", some(random, (least, 3), ", ", |random| random.below(8).to_string()))
}

/// A coarse grid, so that distances are often equal.
fn point(random: &mut Random) -> [f32; DIMENSIONS] {
    [(); DIMENSIONS].map(|()| random.below(9) as f32 - 4.0)
}

fn vector(random: &mut Random) -> String {
    let bytes = point(random).into_iter().flat_map(f32::to_le_bytes);
    format!("x'{}'", bytes.map(|byte| format!("{byte:02x}")).collect::<String>())
}

/// Weights are not those of the snapshot. With `<` or `~`, they could decide whether a score is 0.
fn text_condition(random: &mut Random, column: &str) -> String {
    let text = some(random, (1, 3), " ", |random| {
        let operand = match random.below(8) {
            0 => "plu*".into(),
            1 => format!("\"{}\"", some(random, (2, 2), " ", word)),
            2 => format!("({})", some(random, (2, 2), " ", word)),
            _ => word(random),
        };
        format!("{}{operand}", random.pick(&["", "", "+", "+", "-", ">"]))
    });
    format!("MATCH ({column}) AGAINST ('{text}' IN BOOLEAN MODE)")
}

fn array_condition(random: &mut Random) -> String {
    match *random.pick(&["MEMBER OF", "JSON_CONTAINS", "JSON_OVERLAPS"]) {
        "MEMBER OF" => format!("{} MEMBER OF (tags->'$.n')", random.below(8)),
        function => format!("{function}(tags->'$.n', '{}')", numbers(random, 1)),
    }
}

fn condition(random: &mut Random) -> String {
    if random.one_in(2) { text_condition(random, "body") } else { array_condition(random) }
}

async fn write(session: &mut Session) -> Outcome {
    let (revision, random) = (session.fresh(), &mut session.random);
    let (id, update) = (random.below(DOCUMENTS), format!("UPDATE {TABLE} SET revision = {revision}"));
    let row = |random: &mut Random| {
        let (id, title, body, tags) =
            (random.below(DOCUMENTS), prose(random), prose(random), numbers(random, 0));
        format!("({id}, {revision}, {title}, {body}, '{{\"n\": {tags}}}', {})", vector(random))
    };
    let text = match random.below(12) {
        0 | 1 => format!("DELETE FROM {TABLE} WHERE id = {id}"),
        2 => format!("{update} WHERE id = {id}"),
        3 => format!("{update}, body = {}, tags = NULL WHERE id = {id}", prose(random)),
        4 => format!("{update}, title = body, v = {} WHERE id = {id}", vector(random)),
        5 => format!(
            "{update}, body = {} WHERE {} AND id % 16 = {}",
            prose(random),
            condition(random),
            id % 16
        ),
        6 => format!("DELETE FROM {TABLE} WHERE {} AND id % 16 = {}", condition(random), id % 16),
        _ => format!("REPLACE INTO {TABLE} VALUES {}", some(random, (1, 4), ", ", row)),
    };
    session.run(&text).await.map(drop)
}

async fn transact(session: &mut Session) -> Outcome {
    session.begin_any().await?;
    for _ in 0..2 {
        write(session).await?;
        session.pause(5).await;
    }
    if session.random.one_in(3) { session.run("ROLLBACK").await.map(drop) } else { session.commit().await }
}

/// Runs a query, and also returns whether it has asked workers for the candidates of a search index.
async fn observe(session: &mut Session, text: &str) -> Outcome<(Rows, bool)> {
    let (port, mut has_searched) = (session.port.clone(), false);
    let mut running = pin!(session.run(text));
    // The sessions of a node share its counter, but only one of them is polled at a time.
    let rows = poll_fn(|task| {
        let before = port.searches();
        let polled = running.as_mut().poll(task);
        has_searched |= port.searches() > before;
        polled
    });
    Ok((rows.await?, has_searched))
}

/// The vector index with centroids, if queries can use it.
fn trained_index(session: &Session) -> Option<IndexId> {
    let table = session.port.tables().table(TABLE).ok()?.clone();
    Some(&table.indexes[table.index_named(TRAINED)?]).filter(|index| index.is_public()).map(|index| index.id)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Words,
    Ranked,
    Grams,
    Array,
    /// With so many probes.
    Nearest(u32),
}

const KINDS: [Kind; 6] =
    [Kind::Words, Kind::Ranked, Kind::Grams, Kind::Array, Kind::Nearest(LISTS), Kind::Nearest(1)];

impl Kind {
    /// What follows the table in a search and in the same scan, without a limit.
    fn clauses(self, random: &mut Random) -> (String, String) {
        let (hint, rest) = match self {
            Kind::Words => (IGNORED, text_condition(random, "body") + " ORDER BY id"),
            // The order for one word does not depend on its weight.
            Kind::Ranked => (IGNORED, format!("MATCH (body) AGAINST ('{}')", word(random))),
            Kind::Grams => ("IGNORE INDEX (grams)", text_condition(random, "title") + " ORDER BY id"),
            Kind::Array => (IGNORED, array_condition(random) + " ORDER BY id"),
            Kind::Nearest(_) => {
                let (filter, vector) = (random.pick(&["", "WHERE id % 7 = 0"]), vector(random));
                let order = format!("{filter} ORDER BY VEC_DISTANCE_EUCLIDEAN(v, {vector})");
                return (format!("{order}, id"), format!("{order} * 2, id"));
            }
        };
        (format!("WHERE {rest}"), format!("{hint} WHERE {rest}"))
    }

    fn mark(self) -> &'static str {
        match self {
            Kind::Words => "a full-text index found rows",
            Kind::Ranked => "a full-text index found the best rows",
            Kind::Grams => "a full-text index that was built online found rows",
            Kind::Array => "a multi-valued index found rows",
            Kind::Nearest(LISTS) => "all lists of a vector index were probed",
            Kind::Nearest(_) => "some lists of a vector index were probed",
        }
    }
}

/// Runs a scan and a search in one transaction, with time for other sessions' writes between them.
async fn compare(session: &mut Session, kind: Kind) -> Outcome {
    let (search, scan) = kind.clauses(&mut session.random);
    let is_nearest = matches!(kind, Kind::Nearest(_));
    let limit = if is_nearest || kind == Kind::Ranked { session.random.between(1, 6) } else { DOCUMENTS };
    let [search, scan] = [format!("{search} LIMIT {limit}"), scan]
        .map(|rest| format!("SELECT id, revision FROM {TABLE} {rest}"));
    if let Kind::Nearest(probes) = kind {
        session.run(&format!("SET vector_index_probes = {probes}")).await?;
    }
    // A new session may not know the cluster's settings yet.
    let locks = session.random.one_in(8) || !session.runner.session.is_repeatable_read_snapshot();
    let (writes, trained) = (session.random.one_in(5), trained_index(session));
    session.begin(if locks { "SERIALIZABLE" } else { "REPEATABLE READ" }).await?;
    if writes {
        write(session).await?;
    }
    let (mut expected, has_scan_searched) = observe(session, &scan).await?;
    session.pause(30).await;
    let (found, has_searched) = observe(session, &search).await?;
    // A failover can take the transaction's locks and writes. Its commit then fails.
    session.commit().await?;

    if kind == Kind::Nearest(1) && found.len() == expected.len().min(limit as usize) {
        // It may miss neighbors, but must return enough visible rows in the right order.
        expected.retain(|row| found.contains(row));
    }
    expected.truncate(limit as usize);
    expect(WRONG, &search, &found, &expected)?;
    let must_search =
        !is_nearest || !locks && !writes && trained.is_some() && trained == trained_index(session);
    if has_scan_searched || must_search && !has_searched && !found.is_empty() {
        let explanation = format!("`{search}` used an index: {has_searched}; `{scan}`: {has_scan_searched}");
        return Err(Problem::wrong("wrong plan of a search", explanation));
    }
    if has_searched && !found.is_empty() {
        session.mark(kind.mark());
        session.mark(if locks { "a search was serializable" } else { "a search read a snapshot" });
        if writes {
            session.mark("a search followed its transaction's write");
        }
    }
    Ok(())
}

async fn audit(session: &mut Session, kind: Kind) -> Outcome {
    match compare(session, kind).await {
        // The index does not exist at present.
        Err(problem) if kind == Kind::Grams && (problem.has_number(1176) || problem.has_number(1191)) => {
            session.run("ROLLBACK").await.map(drop)
        }
        result => result,
    }
}

/// A statement on its own tries an optimistic snapshot first.
async fn audit_in_one_statement(session: &mut Session) -> Outcome {
    let condition = condition(&mut session.random);
    let sum = |hint| format!("(SELECT COALESCE(SUM(revision), 0) FROM {TABLE} {hint} WHERE {condition})");
    let text = format!("SELECT {} - {}", sum(""), sum(IGNORED));
    expect(WRONG, &text, &session.run(&text).await?, &[vec![0]])
}

/// Adds a vector index with random centroids. Training needs more rows than a run has time for.
async fn add_trained_index(session: &mut Session) -> Outcome {
    let old = session.port.tables().table(TABLE)?.table().clone();
    let (metric, generation) = (Metric::Euclidean, (session.fresh() as u32) << 16 | LISTS);
    let (mut new, mut centroids) = (old.clone(), Centroids::new(DIMENSIONS, metric));
    (0..LISTS).for_each(|_| centroids.push(&point(&mut session.random)));
    let index = Index::new(TRAINED, vec![old.column_index("v").expect("it is declared")]);
    new.indexes.push(Index { method: IndexMethod::Search(Method::Vector { metric, generation }), ..index });
    new.centroids.insert(generation, centroids.into());
    let tables = vec![Redefinition { old, new, constraints: None }];
    // It is refused if another session has changed the table first.
    _ = session.port.ask(Request::Change(CatalogChange::Redefine { tables, views: Vec::new() }.into())).await;
    Ok(())
}

/// Adds a missing index. Otherwise it sometimes drops one, or rebuilds the table.
async fn redefine(session: &mut Session) -> Outcome {
    let table = session.port.tables().table(TABLE)?.clone();
    let clause = match (table.index_named(TRAINED), table.index_named("grams")) {
        (None, _) => return add_trained_index(session).await,
        (_, None) => "ADD FULLTEXT grams (title) WITH PARSER ngram",
        _ if session.random.one_in(4) => {
            *session.random.pick(&["DROP KEY grams", "DROP KEY trained", "FORCE"])
        }
        _ => return Ok(()),
    };
    session.define(&format!("ALTER TABLE {TABLE} {clause}"), &[1061, 1091]).await.map(drop)
}

impl Work for Searches {
    fn definitions(&self) -> Vec<String> {
        vec![DEFINITION.into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            // This bounds the CPU time of a run.
            session.pause(40).await;
            let kind = *session.random.pick(&KINDS);
            match session.random.below(40) {
                0 => redefine(session).await,
                1..4 => audit_in_one_statement(session).await,
                4..18 => audit(session, kind).await,
                18..26 => transact(session).await,
                _ => write(session).await,
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            for kind in KINDS {
                audit(session, kind).await?;
            }
            Ok(())
        })
    }

    fn restarted(&self, _: SystemRestart) {}
}
