//! The suite derived from TPC-H. The `tpchgen` crate provides the data and the query templates.

use std::{collections::BTreeSet, fmt::Display};

use tpchgen::{
    generators::{
        CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator,
        PartSuppGenerator, PartSuppGeneratorIterator, RegionGenerator, SupplierGenerator,
    },
    q_and_a::queries,
};

use super::suite::{Lines, Query, Scale, Suite, Table};

const TABLES: [Table; 8] = [
    Table {
        name: "region",
        columns: &[("r_regionkey", "INT"), ("r_name", "CHAR(25)"), ("r_comment", "VARCHAR(152)")],
        primary_key: "r_regionkey",
        indexes: &[],
        partition_key: None,
        generate: |scale| lines(RegionGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "nation",
        columns: &[
            ("n_nationkey", "INT"),
            ("n_name", "CHAR(25)"),
            ("n_regionkey", "INT"),
            ("n_comment", "VARCHAR(152)"),
        ],
        primary_key: "n_nationkey",
        indexes: &["n_regionkey"],
        partition_key: None,
        generate: |scale| lines(NationGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "supplier",
        columns: &[
            ("s_suppkey", "INT"),
            ("s_name", "CHAR(25)"),
            ("s_address", "VARCHAR(40)"),
            ("s_nationkey", "INT"),
            ("s_phone", "CHAR(15)"),
            ("s_acctbal", "DECIMAL(15,2)"),
            ("s_comment", "VARCHAR(101)"),
        ],
        primary_key: "s_suppkey",
        indexes: &["s_nationkey"],
        partition_key: None,
        generate: |scale| lines(SupplierGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "customer",
        columns: &[
            ("c_custkey", "INT"),
            ("c_name", "VARCHAR(25)"),
            ("c_address", "VARCHAR(40)"),
            ("c_nationkey", "INT"),
            ("c_phone", "CHAR(15)"),
            ("c_acctbal", "DECIMAL(15,2)"),
            ("c_mktsegment", "CHAR(10)"),
            ("c_comment", "VARCHAR(117)"),
        ],
        primary_key: "c_custkey",
        indexes: &["c_nationkey"],
        partition_key: None,
        generate: |scale| lines(CustomerGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "part",
        columns: &[
            ("p_partkey", "INT"),
            ("p_name", "VARCHAR(55)"),
            ("p_mfgr", "CHAR(25)"),
            ("p_brand", "CHAR(10)"),
            ("p_type", "VARCHAR(25)"),
            ("p_size", "INT"),
            ("p_container", "CHAR(10)"),
            ("p_retailprice", "DECIMAL(15,2)"),
            ("p_comment", "VARCHAR(23)"),
        ],
        primary_key: "p_partkey",
        indexes: &[],
        partition_key: None,
        generate: |scale| lines(PartGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "partsupp",
        columns: &[
            ("ps_partkey", "INT"),
            ("ps_suppkey", "INT"),
            ("ps_availqty", "INT"),
            ("ps_supplycost", "DECIMAL(15,2)"),
            ("ps_comment", "VARCHAR(199)"),
        ],
        primary_key: "ps_partkey, ps_suppkey",
        indexes: &["ps_suppkey"],
        partition_key: Some("ps_partkey"),
        generate: |scale| lines(PartSuppGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "orders",
        columns: &[
            ("o_orderkey", "INT"),
            ("o_custkey", "INT"),
            ("o_orderstatus", "CHAR(1)"),
            ("o_totalprice", "DECIMAL(15,2)"),
            ("o_orderdate", "DATE"),
            ("o_orderpriority", "CHAR(15)"),
            ("o_clerk", "CHAR(15)"),
            ("o_shippriority", "INT"),
            ("o_comment", "VARCHAR(79)"),
        ],
        primary_key: "o_orderkey",
        indexes: &["o_custkey", "o_orderdate"],
        partition_key: None,
        generate: |scale| lines(OrderGenerator::new(scale.factor(), 1, 1).iter()),
    },
    Table {
        name: "lineitem",
        columns: &[
            ("l_orderkey", "INT"),
            ("l_partkey", "INT"),
            ("l_suppkey", "INT"),
            ("l_linenumber", "INT"),
            ("l_quantity", "DECIMAL(15,2)"),
            ("l_extendedprice", "DECIMAL(15,2)"),
            ("l_discount", "DECIMAL(15,2)"),
            ("l_tax", "DECIMAL(15,2)"),
            ("l_returnflag", "CHAR(1)"),
            ("l_linestatus", "CHAR(1)"),
            ("l_shipdate", "DATE"),
            ("l_commitdate", "DATE"),
            ("l_receiptdate", "DATE"),
            ("l_shipinstruct", "CHAR(25)"),
            ("l_shipmode", "CHAR(10)"),
            ("l_comment", "VARCHAR(44)"),
        ],
        primary_key: "l_orderkey, l_linenumber",
        indexes: &["l_partkey, l_suppkey", "l_suppkey", "l_shipdate"],
        partition_key: Some("l_orderkey"),
        generate: |scale| lines(LineItemGenerator::new(scale.factor(), 1, 1).iter()),
    },
];

fn lines(rows: impl Iterator<Item: Display> + Send + 'static) -> Lines {
    Box::new(rows.map(|row| row.to_string()))
}

/// The suite at this scale.
///
/// # Errors
/// If `partsupp` would contain duplicate keys.
pub fn suite(scale: Scale) -> Result<Suite, String> {
    if repeats_suppliers(scale) {
        return Err(format!(
            "--scale {scale}: TPC-H has duplicate partsupp keys at this scale; use 0.01, 0.02, or 0.025 and above"
        ));
    }
    Ok(Suite {
        name: "tpch",
        scale,
        tables: &TABLES,
        queries: (1..=22).map(|number| query(number, scale)).collect(),
        heavy_query: query(1, scale),
        point_read: "SELECT c_name, c_acctbal FROM customer WHERE c_custkey = ",
        point_read_keys: scale.rows(150_000),
    })
}

/// Whether TPC-H's formula assigns a supplier to the same part twice. That requires at most 240 suppliers.
fn repeats_suppliers(scale: Scale) -> bool {
    let repeats = |part: u64| {
        let supplier = |n| PartSuppGeneratorIterator::select_part_supplier(part as i64, n, scale.factor());
        (0..4).map(supplier).collect::<BTreeSet<_>>().len() < 4
    };
    scale.rows(10_000) <= 240 && (1..=scale.rows(200_000)).any(repeats)
}

fn query(number: i32, scale: Scale) -> Query {
    let template = queries::query(number).expect("TPC-H has 22 queries");
    let mut text = mysql_spelling(number, template.trim().trim_end_matches(';'));
    let parameters = match number {
        11 => format!("GERMANY,{:.10}", 0.0001 / scale.factor()),
        _ => validation_parameters(number).into(),
    };
    // In descending order, because `:1` is a prefix of `:10`.
    let parameters: Vec<&str> = parameters.split(',').collect();
    for (index, value) in parameters.iter().enumerate().rev() {
        text = text.replace(&format!(":{}", index + 1), value);
    }
    Query { name: format!("q{number}"), text: text + ending(number) }
}

/// Rewrites the syntax that MySQL or MariaDB lacks, and replaces Q15's view with a common table expression.
fn mysql_spelling(number: i32, template: &str) -> String {
    match number {
        1 => template.replace("day (3)", "day"),
        13 => template
            .replace("count(o_orderkey)", "count(o_orderkey) as c_count")
            .replace(" (c_custkey, c_count)", ""),
        15 => {
            let mut statements = template.split(';');
            let view = statements.next().and_then(|create| create.split_once(" as"));
            let (_, view) = view.expect("Q15 starts with CREATE VIEW");
            let select = statements.next().expect("Q15 has a SELECT after its view");
            format!("with revenue:s (supplier_no, total_revenue) as ({view}\n)\n{}", select.trim())
                .replace("revenue:s", "revenue0")
        }
        _ => template.into(),
    }
}

/// The values of a template's placeholders, separated by commas. Those of Q11 depend on the scale.
fn validation_parameters(number: i32) -> &'static str {
    match number {
        1 => "90",
        2 => "15,BRASS,EUROPE",
        3 => "BUILDING,1995-03-15",
        4 => "1993-07-01",
        5 => "ASIA,1994-01-01",
        6 => "1994-01-01,0.06,24",
        7 => "FRANCE,GERMANY",
        8 => "BRAZIL,AMERICA,ECONOMY ANODIZED STEEL",
        9 => "green",
        10 => "1993-10-01",
        12 => "MAIL,SHIP,1994-01-01",
        13 => "special,requests",
        14 => "1995-09-01",
        15 => "1996-01-01",
        16 => "Brand#45,MEDIUM POLISHED,49,14,23,45,19,3,36,9",
        17 => "Brand#23,MED BOX",
        18 => "300",
        19 => "Brand#12,Brand#23,Brand#34,1,10,20",
        20 => "forest,1994-01-01,CANADA",
        21 => "SAUDI ARABIA",
        22 => "13,31,23,29,30,18,17",
        _ => unreachable!("Q{number} has no fixed parameters"),
    }
}

/// The standard row limit, and a last ORDER BY column for queries whose rows can tie.
fn ending(number: i32) -> &'static str {
    match number {
        2 | 21 => "\nlimit 100",
        3 => ",\n\tl_orderkey\nlimit 10",
        10 => ",\n\tc_custkey\nlimit 20",
        11 => ",\n\tps_partkey",
        18 => ",\n\to_orderkey\nlimit 100",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(number: i32, scale: &str) -> String {
        query(number, scale.parse().unwrap()).text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_query_is_one_statement_without_placeholders() {
        for number in 1..=22 {
            let text = text(number, "0.1");
            assert!(!text.contains([':', ';']), "{text}");
        }
        assert!(text(16, "1").contains("in (49, 14, 23, 45, 19, 3, 36, 9)"));
    }

    #[test]
    fn rewrites_apply_to_the_templates() {
        assert!(text(1, "1").contains("interval '90' day group by"));
        assert!(text(13, "1").contains("count(o_orderkey) as c_count from"));
        assert!(text(13, "1").contains("as c_orders group by"));
        assert!(
            text(15, "1").starts_with("with revenue0 (supplier_no, total_revenue) as ( select l_suppkey,")
        );
        assert!(text(15, "1").ends_with("from revenue0 ) order by s_suppkey"));
        assert!(text(3, "1").ends_with("order by revenue desc, o_orderdate, l_orderkey limit 10"));
    }

    #[test]
    fn the_fraction_of_q11_is_scaled() {
        assert!(text(11, "1").contains("* 0.0001000000 "));
        assert!(text(11, "0.1").contains("* 0.0010000000 "));
    }

    #[test]
    fn scales_with_duplicate_keys_are_refused() {
        let valid = ["0.01", "0.015", "0.02", "0.025"].map(|scale| suite(scale.parse().unwrap()).is_ok());
        assert_eq!(valid, [true, false, true, true]);
    }
}
