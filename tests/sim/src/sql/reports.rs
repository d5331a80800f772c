//! Queries of two tables that never change, and their results.

use std::collections::BTreeMap;

use twofold_proto::random::Random;

use super::session::Rows;

/// Enough for the pairs of customers to exceed the memory of a statement.
const CUSTOMERS: i64 = 60;
const REGIONS: i64 = 7;

fn region(customer: i64) -> i64 {
    customer * 3 % REGIONS
}

/// The ID and region of each customer.
pub fn customers() -> impl DoubleEndedIterator<Item = [i64; 2]> {
    (0..CUSTOMERS).map(|id| [id, region(id)])
}

/// The customer, number and amount of each order.
pub fn orders() -> impl Iterator<Item = [i64; 3]> {
    (0..CUSTOMERS).flat_map(|id| (0..id % 5).map(move |number| [id, number, (id * 31 + number * 17) % 90]))
}

fn pairs() -> impl Iterator<Item = (i64, i64)> {
    (0..CUSTOMERS).flat_map(|a| (0..CUSTOMERS).map(move |b| (a, b)))
}

/// The key, the count and the sum of each group, by key.
fn grouped(rows: impl Iterator<Item = (i64, i64)>) -> Rows {
    let mut groups = BTreeMap::new();
    for (key, value) in rows {
        let (count, sum) = groups.entry(key).or_insert((0, 0));
        (*count, *sum) = (*count + 1, *sum + value);
    }
    groups.into_iter().map(|(key, (count, sum))| vec![key, count, sum]).collect()
}

/// A query and its result.
pub fn draw(random: &mut Random) -> (String, Rows) {
    let n = random.between(1, CUSTOMERS as u64) as i64;
    if random.one_in(12) { spilling(random.below(3), n) } else { small(random.below(6), n) }
}

fn small(kind: u64, n: i64) -> (String, Rows) {
    let orders_of = |id: i64| orders().filter(move |order| order[0] == id);
    match kind {
        0 => (
            format!(
                "SELECT region, COUNT(*), SUM(amount) FROM customers c JOIN orders o ON o.customer = c.id \
                 WHERE amount >= {n} GROUP BY region ORDER BY region"
            ),
            grouped(orders().filter(|order| order[2] >= n).map(|[id, _, amount]| (region(id), amount))),
        ),
        1 => (
            format!(
                "SELECT id, COUNT(number) FROM customers LEFT JOIN orders ON customer = id \
                 WHERE region = {} GROUP BY id ORDER BY id",
                n % REGIONS
            ),
            (customers().filter(|customer| customer[1] == n % REGIONS))
                .map(|[id, _]| vec![id, orders_of(id).count() as i64])
                .collect(),
        ),
        2 => {
            let mut rows: Rows = orders().map(Vec::from).collect();
            rows.sort_by_key(|order| -order[2]);
            rows.truncate(n as usize);
            (format!("SELECT * FROM orders ORDER BY amount DESC, customer, number LIMIT {n}"), rows)
        }
        3 => (
            format!(
                "SELECT customer, number, region FROM orders JOIN customers ON id = amount \
                 WHERE customer < {n} ORDER BY customer, number"
            ),
            (orders().filter(|&[id, _, amount]| id < n && amount < CUSTOMERS))
                .map(|[id, number, amount]| vec![id, number, region(amount)])
                .collect(),
        ),
        4 => (
            format!(
                "SELECT id FROM customers WHERE NOT EXISTS \
                 (SELECT 1 FROM orders WHERE customer = id AND amount < {n}) ORDER BY id"
            ),
            (0..CUSTOMERS)
                .filter(|&id| orders_of(id).all(|order| order[2] >= n))
                .map(|id| vec![id])
                .collect(),
        ),
        _ => (
            format!("SELECT id, region FROM customers WHERE id < {n} ORDER BY id DESC LIMIT 7"),
            customers().rev().filter(|customer| customer[0] < n).take(7).map(Vec::from).collect(),
        ),
    }
}

/// A sort, a grouping or a join that exceeds the memory of a statement.
fn spilling(kind: u64, n: i64) -> (String, Rows) {
    const PAIRS: &str = "FROM customers a, customers b";
    match kind {
        0 => {
            let mut rows: Rows = pairs().map(|(a, b)| vec![a * b % n, a, b]).collect();
            rows.sort();
            (format!("SELECT a.id * b.id % {n}, a.id, b.id {PAIRS} ORDER BY 1, 2, 3"), rows)
        }
        1 => (
            format!(
                "SELECT a.id * 100 + b.id % 50 AS k, COUNT(*), SUM(b.id + {n}) {PAIRS} GROUP BY k ORDER BY k"
            ),
            grouped(pairs().map(|(a, b)| (a * 100 + b % 50, b + n))),
        ),
        _ => {
            let numbers = format!("(SELECT DISTINCT a.id * {CUSTOMERS} + b.id AS k {PAIRS})");
            let matches = n..CUSTOMERS * CUSTOMERS;
            (
                format!("SELECT COUNT(*), SUM(x.k) FROM {numbers} x JOIN {numbers} y ON x.k = y.k + {n}"),
                vec![vec![matches.end - n, matches.sum()]],
            )
        }
    }
}
