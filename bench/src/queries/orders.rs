//! The `orders` suite: the reports and lookups of an order-entry application.
//!
//! At scale 0.1 there are 10,000 customers, 100,000 orders and 400,000 order lines.

use twofold_proto::random::Random;

use super::suite::{Lines, Query, Scale, Suite, Table};

const PRODUCTS: u64 = 5000;
const COUNTRIES: [&str; 12] = [
    "Australia",
    "Brazil",
    "Canada",
    "Egypt",
    "France",
    "Germany",
    "India",
    "Japan",
    "Kenya",
    "Mexico",
    "Spain",
    "Sweden",
];
/// Repeated entries make the distribution uneven.
const STATUSES: [&str; 8] =
    ["delivered", "delivered", "delivered", "delivered", "shipped", "shipped", "open", "cancelled"];

const TABLES: [Table; 3] = [
    Table {
        name: "customers",
        columns: &[
            ("id", "INT"),
            ("name", "VARCHAR(40)"),
            ("country", "VARCHAR(20)"),
            ("credit_limit", "DECIMAL(15,2)"),
        ],
        primary_key: "id",
        indexes: &[],
        partition_key: None,
        generate: customers,
    },
    Table {
        name: "orders",
        columns: &[
            ("id", "INT"),
            ("customer_id", "INT"),
            ("ordered_on", "DATE"),
            ("status", "VARCHAR(12)"),
            ("total", "DECIMAL(15,2)"),
        ],
        primary_key: "id",
        indexes: &["customer_id", "ordered_on"],
        partition_key: None,
        generate: orders,
    },
    Table {
        name: "order_lines",
        columns: &[
            ("order_id", "INT"),
            ("line_no", "INT"),
            ("product_id", "INT"),
            ("batch_no", "INT"),
            ("quantity", "INT"),
            ("price", "DECIMAL(15,2)"),
        ],
        primary_key: "order_id, line_no",
        indexes: &["product_id"],
        partition_key: Some("order_id"),
        generate: order_lines,
    },
];

/// Names and texts. `{offset}` stands for three quarters of the number of order lines.
const QUERIES: [(&str, &str); 14] = [
    (
        "grouped_sum",
        "SELECT quantity, COUNT(*), SUM(price) FROM order_lines GROUP BY quantity ORDER BY quantity",
    ),
    (
        "top_10",
        "SELECT order_id, line_no, price FROM order_lines ORDER BY price DESC, order_id, line_no LIMIT 10",
    ),
    (
        "month_report",
        "SELECT c.country, COUNT(*), SUM(l.quantity * l.price) FROM customers c \
         JOIN orders o ON o.customer_id = c.id JOIN order_lines l ON l.order_id = o.id \
         WHERE o.ordered_on >= '2024-03-01' AND o.ordered_on < '2024-04-01' \
         GROUP BY c.country ORDER BY c.country",
    ),
    (
        "left_join",
        "SELECT c.country, COUNT(*), COUNT(o.id), SUM(o.total) FROM customers c \
         LEFT JOIN orders o ON o.customer_id = c.id GROUP BY c.country ORDER BY c.country",
    ),
    (
        "not_exists",
        "SELECT c.country, COUNT(*) FROM customers c \
         WHERE NOT EXISTS (SELECT 1 FROM orders o WHERE o.customer_id = c.id) \
         GROUP BY c.country ORDER BY c.country",
    ),
    (
        "derived_lookup",
        "SELECT d.id, d.status, d.total FROM (SELECT id, customer_id, status, total FROM orders) d \
         WHERE d.id = 4711",
    ),
    (
        "customer_orders",
        "SELECT o.id, o.ordered_on, l.line_no, l.product_id, l.quantity, l.price FROM orders o \
         JOIN order_lines l ON l.order_id = o.id WHERE o.customer_id = 421 ORDER BY o.id, l.line_no",
    ),
    (
        "join_limit",
        "SELECT o.id, o.total, c.name FROM orders o JOIN customers c ON c.id = o.customer_id \
         ORDER BY o.id LIMIT 20",
    ),
    (
        "scalar_subquery",
        "SELECT c.id, c.name, (SELECT MAX(o.total) FROM orders o WHERE o.customer_id = c.id) \
         FROM customers c WHERE c.country = 'Japan' ORDER BY c.id",
    ),
    (
        "in_subquery",
        "SELECT status, COUNT(*), SUM(total) FROM orders \
         WHERE id IN (SELECT order_id FROM order_lines WHERE quantity = 20 AND price > 400) \
         GROUP BY status ORDER BY status",
    ),
    (
        "count_distinct",
        "SELECT status, COUNT(DISTINCT customer_id) FROM orders GROUP BY status ORDER BY status",
    ),
    (
        "window_top_3",
        "SELECT place, COUNT(*), SUM(total), SUM(id) FROM (SELECT id, total, \
         ROW_NUMBER() OVER (PARTITION BY customer_id ORDER BY total DESC, id) AS place FROM orders) ranked \
         WHERE place <= 3 GROUP BY place ORDER BY place",
    ),
    (
        "many_groups",
        "SELECT batch_no, SUM(quantity * price) AS amount FROM order_lines GROUP BY batch_no \
         ORDER BY amount DESC, batch_no LIMIT 10",
    ),
    (
        "large_offset",
        "SELECT order_id, line_no, price FROM order_lines ORDER BY price, order_id, line_no \
         LIMIT 20 OFFSET {offset}",
    ),
];

/// The suite at this scale.
pub fn suite(scale: Scale) -> Suite {
    let offset = (3 * order_count(scale)).to_string();
    let query =
        |&(name, text): &(&str, &str)| Query { name: name.into(), text: text.replace("{offset}", &offset) };
    let heavy_query = QUERIES.iter().find(|(name, _)| *name == "many_groups");
    Suite {
        name: "orders",
        scale,
        tables: &TABLES,
        queries: QUERIES.iter().map(query).collect(),
        heavy_query: query(heavy_query.expect("the query is listed above")),
        point_read: "SELECT name, credit_limit FROM customers WHERE id = ",
        point_read_keys: customer_count(scale),
    }
}

fn customer_count(scale: Scale) -> u64 {
    scale.rows(100_000)
}

fn order_count(scale: Scale) -> u64 {
    10 * customer_count(scale)
}

fn money(random: &mut Random, max: u64) -> String {
    let cents = random.between(100, 100 * max);
    format!("{}.{:02}", cents / 100, cents % 100)
}

fn customers(scale: Scale) -> Lines {
    let mut random = Random::new(1);
    Box::new((1..=customer_count(scale)).map(move |id| {
        let country = *random.pick(&COUNTRIES);
        format!("{id}|Customer {id:08}|{country}|{}|", money(&mut random, 50_000))
    }))
}

/// Orders are spread over 2023 and 2024. Every tenth customer has none.
fn orders(scale: Scale) -> Lines {
    let mut random = Random::new(2);
    Box::new((1..=order_count(scale)).map(move |id| {
        let customer = 10 * random.below(customer_count(scale) / 10) + random.between(1, 9);
        let (year, month, day) = (random.between(2023, 2024), random.between(1, 12), random.between(1, 28));
        let status = *random.pick(&STATUSES);
        format!("{id}|{customer}|{year}-{month:02}-{day:02}|{status}|{}|", money(&mut random, 20_000))
    }))
}

/// Each pair of orders shares eight lines, and each batch has two lines.
fn order_lines(scale: Scale) -> Lines {
    // A prime above any number of batches, so multiplying by it permutes them.
    const SCATTER: u64 = 2_147_483_647;
    let batches = 2 * order_count(scale);
    let mut random = Random::new(3);
    Box::new((0..order_count(scale) / 2).flat_map(move |pair| {
        let split = random.between(1, 7);
        let line = |n: u64| {
            let (order, line_no) =
                if n < split { (2 * pair + 1, n + 1) } else { (2 * pair + 2, n - split + 1) };
            let batch = (8 * pair + n) * SCATTER % batches;
            let (product, quantity) = (random.between(1, PRODUCTS), random.between(1, 20));
            format!("{order}|{line_no}|{product}|{batch}|{quantity}|{}|", money(&mut random, 500))
        };
        (0..8).map(line).collect::<Vec<_>>()
    }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn distinct(lines: &[String], columns: std::ops::Range<usize>) -> usize {
        let values = lines.iter().map(|line| line.split('|').collect::<Vec<_>>()[columns.clone()].join("|"));
        values.collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn data_is_deterministic_and_has_the_documented_shape() {
        let generate = || TABLES.map(|table| (table.generate)("0.01".parse().unwrap()).collect::<Vec<_>>());
        let tables = generate();
        assert_eq!(tables, generate());
        for (table, lines) in TABLES.iter().zip(&tables) {
            assert!(lines.iter().all(|line| line.matches('|').count() == table.columns.len()));
        }
        let [customers, orders, lines] = tables;
        assert_eq!([customers.len(), orders.len(), lines.len()], [1000, 10_000, 40_000]);
        assert_eq!(distinct(&orders, 1..2), 900, "customers with orders");
        assert_eq!(distinct(&lines, 0..1), 10_000, "orders with lines");
        assert_eq!(distinct(&lines, 0..2), 40_000, "primary keys");
        assert_eq!(distinct(&lines, 3..4), 20_000, "batches");
    }
}
