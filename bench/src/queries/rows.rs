//! Query results as text, and their comparison.

/// The fields of a row in the text protocol; `None` is NULL.
pub type Row = Vec<Option<Vec<u8>>>;

/// Describes the first difference between two results, or returns `None` if they are equal. Order and text must
/// match exactly, so `1.0` differs from `1.00`.
pub fn first_difference(names: [&str; 2], results: [&[Row]; 2]) -> Option<String> {
    let [left, right] = results;
    let index = (0..left.len().max(right.len())).find(|&index| left.get(index) != right.get(index))?;
    let side = |name: &str, rows: &[Row]| {
        let row = rows.get(index).map_or_else(|| "no such row".into(), display);
        format!("{name} ({} rows): {row}", rows.len())
    };
    Some(format!("row {} differs\n    {}\n    {}", index + 1, side(names[0], left), side(names[1], right)))
}

/// A row for messages.
pub fn display(row: &Row) -> String {
    let field = |field: &Option<Vec<u8>>| match field {
        Some(bytes) => format!("'{}'", bytes.escape_ascii()),
        None => "NULL".into(),
    };
    row.iter().map(field).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(left: &[&[&str]], right: &[&[&str]]) -> Option<String> {
        let field = |text: &&str| (*text != "-").then(|| text.as_bytes().to_vec());
        let rows =
            |rows: &[&[&str]]| rows.iter().map(|row| row.iter().map(field).collect()).collect::<Vec<Row>>();
        first_difference(["A", "B"], [&rows(left), &rows(right)])
    }

    #[test]
    fn equal_results_have_no_difference() {
        assert_eq!(difference(&[], &[]), None);
        assert_eq!(difference(&[&["1", "-"], &["2", "x"]], &[&["1", "-"], &["2", "x"]]), None);
    }

    #[test]
    fn the_first_differing_row_is_shown() {
        assert_eq!(
            difference(&[&["1"], &["1.0"], &["3"]], &[&["1"], &["1.00"], &["4"]]).unwrap(),
            "row 2 differs\n    A (3 rows): '1.0'\n    B (3 rows): '1.00'"
        );
        assert_eq!(
            difference(&[&["1"]], &[&["1"], &["-"]]).unwrap(),
            "row 2 differs\n    A (1 rows): no such row\n    B (2 rows): NULL"
        );
    }

    #[test]
    fn order_nulls_and_column_counts_matter() {
        assert!(difference(&[&["1"], &["2"]], &[&["2"], &["1"]]).is_some());
        assert!(difference(&[&["-"]], &[&["NULL"]]).is_some());
        assert!(difference(&[&["-"]], &[&[""]]).is_some());
        assert!(difference(&[&["1"]], &[&["1", "2"]]).is_some());
    }
}
