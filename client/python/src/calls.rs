//! Blocking and asyncio calls. The connection's thread never takes the interpreter's lock.

use std::{
    io::{Read, Write},
    os::{fd::AsRawFd, unix::net::UnixStream},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use pyo3::{IntoPyObjectExt, prelude::*};
use twofold_bindings::{Call, Error, Outcomes, Result};

use crate::{
    Object,
    values::{raise, rows},
};

/// How often a blocking call lets Python handle signals.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) enum Reply {
    Object(Option<Object>),
    Rows { outcomes: Outcomes, keeps_errors: bool },
    Number(u8),
}

fn convert(py: Python<'_>, reply: Result<Reply>) -> PyResult<Bound<'_, PyAny>> {
    match reply.map_err(raise)? {
        Reply::Object(object) => object.into_bound_py_any(py),
        Reply::Rows { outcomes, keeps_errors } => rows(py, &outcomes, keeps_errors),
        Reply::Number(number) => number.into_bound_py_any(py),
    }
}

/// A call that has not started.
#[pyclass(frozen)]
pub struct Request(Mutex<Option<Call<Reply>>>);

impl Request {
    pub(crate) fn new(prepare: impl FnOnce() -> Result<Call<Reply>>) -> PyResult<Request> {
        Ok(Request(Mutex::new(Some(crate::checked(prepare)?))))
    }

    fn take(&self) -> PyResult<Call<Reply>> {
        let call = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        call.ok_or_else(|| raise(Error::misuse("the request has already run")))
    }
}

#[pymethods]
impl Request {
    fn wait<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let mut call = self.take()?;
        loop {
            match py.detach(|| call.wait_for(SIGNAL_INTERVAL)) {
                Some(reply) => return convert(py, reply),
                None => py.check_signals()?,
            }
        }
    }

    fn start(&self, queue: &Queue, number: u64) -> PyResult<()> {
        let queue = queue.0.clone();
        self.take()?.start(move |reply| {
            let mut replies = queue.replies.lock().unwrap_or_else(PoisonError::into_inner);
            replies.push((number, reply));
            if replies.len() == 1 {
                drop(replies);
                // If the socket is full, the loop is going to wake anyway.
                _ = (&queue.writer).write(&[0]);
            }
        });
        Ok(())
    }
}

/// The replies for one event loop. Its descriptor is readable while there are any.
#[pyclass(frozen)]
pub struct Queue(Arc<Replies>);

struct Replies {
    replies: Mutex<Vec<(u64, Result<Reply>)>>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Queue {
    #[new]
    fn new() -> PyResult<Queue> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Queue(Arc::new(Replies { replies: Mutex::default(), reader, writer })))
    }

    fn fileno(&self) -> i32 {
        self.0.reader.as_raw_fd()
    }

    /// The number of each completed request, and its result or exception.
    fn take<'py>(&self, py: Python<'py>) -> PyResult<Vec<(u64, Bound<'py, PyAny>)>> {
        _ = (&self.0.reader).read(&mut [0; 64]);
        let replies = std::mem::take(&mut *self.0.replies.lock().unwrap_or_else(PoisonError::into_inner));
        let converted = |reply| convert(py, reply).or_else(|error| error.into_bound_py_any(py));
        replies.into_iter().map(|(number, reply)| Ok((number, converted(reply)?))).collect()
    }
}
