//! Results, as people and programs read them.

use twofold_grpc::v1::{SqlColumn, SqlOutcome, SqlResponse, Value, value::Kind};
use twofold_proto::error::counted;
use unicode_width::UnicodeWidthStr;

use crate::data::values::{object, shown};

/// Rows of a table that are drawn together: for the next ones it begins anew, with widths of their own.
const TABLE_ROWS: usize = 1000;

/// How rows are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Style {
    /// As a table with a frame.
    Table,
    /// Each as a list of its columns.
    List,
    /// With tabs between values, after the columns' names, as `mysql --batch` does.
    Tabs,
    /// Each as an object of JSON.
    Json,
}

/// Writes the result of a statement as it comes.
#[derive(Debug)]
pub struct Printer {
    style: Style,
    columns: Vec<SqlColumn>,
    /// Rows of a table that wait for others.
    waiting: Vec<Vec<String>>,
    /// All rows so far.
    rows: usize,
}

impl Printer {
    /// Nothing has come yet.
    pub fn new(style: Style) -> Printer {
        Printer { style, columns: Vec::new(), waiting: Vec::new(), rows: 0 }
    }

    /// What is to be written now.
    pub fn take(&mut self, response: SqlResponse) -> String {
        let mut text = String::new();
        if !response.columns.is_empty() {
            // A CALL can return several results.
            if !self.waiting.is_empty() {
                text += &self.table();
            }
            self.columns = response.columns;
            if self.style == Style::Tabs {
                text += &joined(self.columns.iter().map(|column| column.name.as_str()));
            }
        }
        for row in response.rows {
            self.rows += 1;
            match self.style {
                Style::Json => {
                    let columns = self.columns.iter().zip(&row.values);
                    text +=
                        &object(columns.map(|(column, value)| (&*column.name, value, cell(column, value))));
                }
                Style::Tabs => {
                    let cells: Vec<String> = self.cells(&row.values);
                    text += &joined(cells.iter().map(String::as_str));
                }
                Style::List => text += &self.list(&row.values),
                Style::Table => {
                    self.waiting.push(self.cells(&row.values).iter().map(|cell| visible(cell, "")).collect());
                    if self.waiting.len() == TABLE_ROWS {
                        text += &self.table();
                    }
                }
            }
        }
        // Of one that fails, too: what came before is told.
        if response.outcome.is_some() && !self.waiting.is_empty() {
            text += &self.table();
        }
        text
    }

    fn cells(&self, values: &[Value]) -> Vec<String> {
        self.columns.iter().zip(values).map(|(column, value)| cell(column, value)).collect()
    }

    fn list(&self, values: &[Value]) -> String {
        let width = self.columns.iter().map(|column| column.name.width()).max().unwrap_or_default();
        let mut text = format!("*** row {}\n", self.rows);
        for (column, cell) in self.columns.iter().zip(self.cells(values)) {
            let space = " ".repeat(width - column.name.width());
            text += &format!("{space}{}: {}\n", visible(&column.name, ""), visible(&cell, "\n"));
        }
        text
    }

    /// The rows that wait.
    fn table(&mut self) -> String {
        let rows = std::mem::take(&mut self.waiting);
        let names: Vec<String> = self.columns.iter().map(|column| visible(&column.name, "")).collect();
        let width = |place: usize| {
            let cells = rows.iter().map(|row| row[place].width());
            cells.chain([names[place].width()]).max().unwrap_or_default()
        };
        let widths: Vec<usize> = (0..names.len()).map(width).collect();
        let rule: String = widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect();
        let line = |cells: &[String], is_name: bool| {
            let one = |place: usize| {
                let (cell, space) = (&cells[place], " ".repeat(widths[place] - cells[place].width()));
                match !is_name && is_number(&self.columns[place]) {
                    true => format!("| {space}{cell} "),
                    false => format!("| {cell}{space} "),
                }
            };
            (0..cells.len()).map(one).collect::<String>() + "|\n"
        };
        let rows: String = rows.iter().map(|row| line(row, false)).collect();
        format!("{rule}+\n{}{rule}+\n{rows}{rule}+\n", line(&names, true))
    }

    /// What a person is told at the end.
    pub fn told(&self, outcome: &SqlOutcome) -> String {
        let mut text = match (self.columns.is_empty(), self.rows) {
            (false, 0) => "no rows".into(),
            (false, rows) => counted(rows, "row"),
            (true, _) => format!("done, {} affected", counted(outcome.affected_rows as usize, "row")),
        };
        if outcome.last_insert_id > 0 {
            text += &format!(", first new id {}", outcome.last_insert_id);
        }
        text
    }
}

fn is_number(column: &SqlColumn) -> bool {
    ["int", "decimal", "float", "double", "year"].iter().any(|name| column.r#type.contains(name))
}

fn cell(column: &SqlColumn, value: &Value) -> String {
    match value.kind {
        // With the digits that it has.
        Some(Kind::FloatValue(value)) if column.r#type == "float" => (value as f32).to_string(),
        _ => shown(value),
    }
}

/// Text without what would disturb a terminal, but for these characters.
fn visible(text: &str, but: &str) -> String {
    let one = |character: char| match character.is_control() && !but.contains(character) {
        true => character.escape_default().collect::<String>(),
        false => character.into(),
    };
    text.chars().map(one).collect()
}

/// A line of values with tabs between them; those in them, and ends of lines, are written otherwise.
fn joined<'c>(cells: impl Iterator<Item = &'c str>) -> String {
    let one = |cell: &str| {
        let cell = cell.replace('\\', "\\\\").replace('\t', "\\t").replace('\n', "\\n").replace('\0', "\\0");
        cell.replace('\r', "\\r")
    };
    cells.map(one).collect::<Vec<_>>().join("\t") + "\n"
}

#[cfg(test)]
mod tests {
    use twofold_grpc::v1::SqlRow;

    use super::*;

    fn printed(style: Style) -> String {
        let column =
            |name: &str, kind: &str| SqlColumn { name: name.into(), r#type: kind.into(), nullable: true };
        let value = |kind| Value { kind: Some(kind) };
        let row = |name: &str, price| SqlRow { values: vec![value(Kind::TextValue(name.into())), price] };
        let response = SqlResponse {
            columns: vec![column("name", "varchar(20)"), column("price", "int")],
            rows: vec![
                row("Blåbær", value(Kind::IntValue(-12))),
                row("梨\t\x1b", value(Kind::NullValue(true))),
            ],
            outcome: Some(SqlOutcome::default()),
        };
        Printer::new(style).take(response)
    }

    #[test]
    fn rows_are_written_in_each_style() {
        let table = "\
+------------+-------+
| name       | price |
+------------+-------+
| Blåbær     |   -12 |
| 梨\\t\\u{1b} |  NULL |
+------------+-------+
";
        assert_eq!(printed(Style::Table), table);
        assert_eq!(printed(Style::Tabs), "name\tprice\nBlåbær\t-12\n梨\\t\x1b\tNULL\n");
        let list = "*** row 1\n name: Blåbær\nprice: -12\n*** row 2\n name: 梨\\t\\u{1b}\nprice: NULL\n";
        assert_eq!(printed(Style::List), list);
        let objects = "{\"name\":\"Blåbær\",\"price\":-12}\n{\"name\":\"梨\\t\\u001b\",\"price\":null}\n";
        assert_eq!(printed(Style::Json), objects);
    }

    #[test]
    fn a_long_table_is_drawn_in_parts() {
        let one = SqlRow { values: vec![Value { kind: Some(Kind::IntValue(1)) }] };
        let column = SqlColumn { name: "n".into(), r#type: "int".into(), nullable: false };
        let mut printer = Printer::new(Style::Table);
        let rows = vec![one.clone(); TABLE_ROWS];
        let first = SqlResponse { columns: vec![column], rows, ..SqlResponse::default() };
        assert_eq!(printer.take(first).lines().count(), TABLE_ROWS + 4);
        let done = SqlOutcome::default();
        let last = SqlResponse { rows: vec![one], outcome: Some(done.clone()), ..SqlResponse::default() };
        assert_eq!(printer.take(last).lines().count(), 5);
        assert_eq!(printer.told(&done), "1001 rows");
    }
}
