//! Operations on their way into a request. A read of a whole row, the most common one, skips the large [`Assembly`].

use std::sync::Arc;

use twofold_proto::{catalog::schema::Schema, error::Error, operation::OperationKind};

use crate::{assemble::Assembly, hashing};

/// A checked operation that is cheap to move.
#[derive(Clone, Debug)]
pub enum Draft {
    /// Reads a whole row by its encoded key, without conditions or a lock. Only for tables whose keys are hashed in groups.
    Read(Arc<Schema>, Vec<u8>),
    /// Any operation.
    Assembly(Box<Assembly>),
}

impl Draft {
    /// A read of the [whole row](crate::whole_rows) with this encoded key.
    ///
    /// # Errors
    /// If the key is none of the table's.
    #[inline]
    pub fn read(schema: &Arc<Schema>, key: Vec<u8>) -> Result<Draft, Error> {
        match hashing::is_batched(schema) {
            true => Ok(Draft::Read(schema.clone(), key)),
            false => whole_row(schema, key).map(Draft::Assembly),
        }
    }

    /// The same operation, in the form that can be changed.
    ///
    /// # Errors
    /// As [`Draft::read`].
    #[inline]
    pub fn into_assembly(self) -> Result<Box<Assembly>, Error> {
        match self {
            Draft::Read(schema, key) => whole_row(&schema, key),
            Draft::Assembly(assembly) => Ok(assembly),
        }
    }

    /// See [`Assembly::locks`].
    #[inline]
    pub fn locks(&self) -> bool {
        matches!(self, Draft::Assembly(assembly) if assembly.locks())
    }
}

impl From<Assembly> for Draft {
    #[inline]
    fn from(assembly: Assembly) -> Draft {
        Draft::Assembly(Box::new(assembly))
    }
}

fn whole_row(schema: &Arc<Schema>, key: Vec<u8>) -> Result<Box<Assembly>, Error> {
    let mut assembly = Box::new(Assembly::unhashed(OperationKind::Read, schema, key)?);
    assembly.return_whole_row();
    Ok(assembly)
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{Column, Table, schema::ColumnType},
        ids::TableId,
        row::value::ValueRef,
    };

    use super::*;
    use crate::assemble::{self, Assembled};

    #[test]
    fn a_short_read_gives_the_request_of_the_general_one() {
        for distribution_key in [vec![0, 1], vec![0]] {
            let columns = ["a", "b"].map(|name| Column::new(name, ColumnType::U32)).to_vec();
            let table = Table { id: TableId(7), distribution_key, ..Table::new("t", columns, vec![0, 1]) };
            let schema = Arc::new(Schema::new(table).unwrap());
            let key = |number: u32| assemble::key(&schema, &[number.into(), ValueRef::UInt(1)]).unwrap();
            let short =
                Assembled::of_drafts((0..20).map(|number| Draft::read(&schema, key(number)))).unwrap();
            let general = Assembled::new((0..20).map(|number| {
                let mut assembly = Assembly::new(OperationKind::Read, &schema, key(number))?;
                assembly.return_whole_row();
                Ok(assembly)
            }))
            .unwrap();
            assert_eq!(format!("{short:?}"), format!("{general:?}"));
            assert_eq!(short.operations.bytes, general.operations.bytes);
        }
    }
}
