//! Gives a table the internal table for the parts of its [large values](twofold_proto::row::large).

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableId,
};

use super::Register;

impl Register {
    /// Succeeds without a change if the table has one already: several clients may ask at once.
    pub(super) fn add_parts(&mut self, table: TableId) -> Result<u64, Error> {
        let Some(known) = self.catalog.table_by_id(table) else {
            return Err(Error::new(ErrorCode::NoSuchTable, format!("table number {table} was dropped")));
        };
        if known.parts.is_some() {
            return Ok(self.catalog.version);
        }
        let parts = TableId(self.catalog.next_table);
        self.catalog.edit(table, |entry| entry.parts = Some(parts));
        self.check_size("the table for large values")?;
        self.catalog.next_table += 1;
        Ok(self.changed())
    }
}

#[cfg(test)]
mod tests {

    use twofold_proto::catalog::{Column, Table, schema::ColumnType};

    use super::*;

    #[test]
    fn the_table_of_parts_is_added_once_and_goes_with_its_table() {
        let mut register = Register::default();
        let stored =
            |register: &Register| register.catalog().stored().map(|table| table.id.0).collect::<Vec<_>>();
        register.create(Table::new("t", vec![Column::new("id", ColumnType::U32)], vec![0])).unwrap();
        let version = register.add_parts(TableId(1)).unwrap();
        assert_eq!((register.add_parts(TableId(1)), stored(&register)), (Ok(version), vec![1, 2]));

        register.truncate("t").unwrap();
        assert_eq!((stored(&register), register.catalog().parts.len()), (vec![3], 0));
        assert_eq!(register.add_parts(TableId(1)).unwrap_err().code, ErrorCode::NoSuchTable);

        register.add_parts(TableId(3)).unwrap();
        register.drop("t").unwrap();
        assert_eq!((stored(&register), register.catalog().parts.len()), (vec![], 0));
    }
}
