//! The extension module `twofold._native`. The package in `twofold/` is the public interface.

mod calls;
mod values;

use calls::{Queue, Reply, Request};
use pyo3::{prelude::*, types::PyTuple};
use twofold_bindings::{
    Batch, Connection, Handle, Kind, Mode, Options, Range, Result, Scan, Table, Transaction, guard,
};
use values::{Terms, raise};

fn checked<T>(work: impl FnOnce() -> Result<T>) -> PyResult<T> {
    guard(work).map_err(raise)
}

/// A connection, table, transaction or scan.
#[pyclass(frozen)]
struct Object(Handle);

impl Drop for Object {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl Object {
    fn new(object: impl twofold_bindings::Object) -> Object {
        Object(Handle::new(object))
    }

    fn run(&self, batch: Batch, mode: u32, keeps_errors: bool) -> PyResult<Request> {
        let reply = move |outcomes| Reply::Rows { outcomes, keeps_errors };
        Request::new(|| Ok(batch.run(self.0, Mode::from_number(mode)?)?.map(reply)))
    }
}

#[pymethods]
impl Object {
    #[staticmethod]
    fn connect(
        addresses: String,
        tls: String,
        secret_file: String,
        zone: String,
        timeouts_ms: (u32, u32),
        durability: u8,
        skip_triggers: bool,
    ) -> PyResult<Request> {
        let durability = checked(|| Options::durability_of(durability))?;
        let (connect_timeout_ms, timeout_ms) = timeouts_ms;
        let options = Options {
            addresses,
            tls,
            secret_file,
            zone,
            connect_timeout_ms,
            timeout_ms,
            durability,
            skip_triggers,
        };
        Request::new(|| Ok(Connection::open(options).map(|open| Reply::Object(Some(Object::new(open))))))
    }

    fn close(&self) -> PyResult<Request> {
        Request::new(|| Ok(Connection::close(self.0).map(|()| Reply::Object(None))))
    }

    fn release(&self) {
        self.0.release();
    }

    fn table(&self, name: &str, columns: Vec<String>) -> PyResult<(Object, Vec<(String, String)>)> {
        let table = checked(|| Table::open(self.0.get()?, name, &columns))?;
        let columns =
            table.columns().iter().map(|column| (column.name().into(), column.sql_type())).collect();
        Ok((Object::new(table), columns))
    }

    fn execute(&self, mode: u32, operations: &Bound<'_, PyTuple>, keeps_errors: bool) -> PyResult<Request> {
        let (mut batch, mut key) = (checked(|| Batch::new(operations.len()))?, Vec::new());
        for operation in operations {
            let (table, kind, given, terms): (Bound<'_, Object>, u32, Bound<'_, PyAny>, Terms<'_>) =
                operation.extract()?;
            values::key(&given, &mut key)?;
            let terms = values::terms(&terms)?;
            checked(|| batch.push(table.get().0, Kind::from_number(kind)?, &key, &terms))?;
        }
        self.run(batch, mode, keeps_errors)
    }

    fn get_many(&self, mode: u32, table: &Object, kind: u32, keys: &Bound<'_, PyTuple>) -> PyResult<Request> {
        let (mut batch, mut key) = (checked(|| Batch::new(keys.len()))?, Vec::new());
        for given in keys {
            values::key(&given, &mut key)?;
            checked(|| batch.push(table.0, Kind::from_number(kind)?, &key, &[]))?;
        }
        self.run(batch, mode, false)
    }

    fn begin(&self, is_serializable: bool) -> PyResult<Object> {
        checked(|| Transaction::begin(self.0.get()?, is_serializable).map(Object::new))
    }

    fn rollback(&self) -> PyResult<Request> {
        Request::new(|| Ok(self.0.get::<Transaction>()?.rollback()?.map(|()| Reply::Object(None))))
    }

    fn retry(&self) -> PyResult<Request> {
        Request::new(|| {
            Ok(self.0.get::<Transaction>()?.retry()?.map(|next| Reply::Object(next.map(Object::new))))
        })
    }

    fn status(&self, token: &[u8]) -> PyResult<Request> {
        Request::new(|| {
            Ok(self.0.get::<Connection>()?.status(token)?.map(|status| Reply::Number(status as u8)))
        })
    }

    fn scan(
        &self,
        index: &str,
        prefix: &Bound<'_, PyAny>,
        bounds: [Option<Bound<'_, PyAny>>; 2],
        descending: bool,
        conditions: Terms<'_>,
        limit: Option<u64>,
    ) -> PyResult<Object> {
        let [start, end] = bounds.map(|bound| bound.as_ref().map(values::value).transpose());
        let (conditions, mut key) = (values::terms(&conditions)?, Vec::new());
        values::key(prefix, &mut key)?;
        let range = Range { index, prefix: key, start: start?, end: end?, descending, conditions, limit };
        checked(|| Scan::open(self.0.get()?, &range).map(Object::new))
    }

    fn read(&self) -> PyResult<Request> {
        Request::new(|| {
            Ok(self.0.get::<Scan>()?.read()?.map(|outcomes| Reply::Rows { outcomes, keeps_errors: false }))
        })
    }
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Object>()?;
    module.add_class::<Queue>()?;
    module.add_class::<Request>()
}
