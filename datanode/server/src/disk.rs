//! The files of the node's directory: carries out what the disk's machine asks for.
//!
//! A thread steps the machine; one more for each lane does the IO, so that a slow request holds up those behind it in its
//! lane, and nothing else. While flushes are quick, the first thread does small ones itself, which spares a commit two hand-offs.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread,
};

use twofold_datanode::disk::{
    Answer, Disk, Effect, Fault, FromDisk, Input, Lane, Request, ToDisk, Word, row_file_number,
};
use twofold_proto::{
    catalog::Definitions,
    ids::WorkerId,
    machine::Machine,
    time::{Duration, Time},
    view::View,
};
use twofold_runtime::{Clock, Metrics, mailbox::Hold};

use crate::{
    page_cache,
    reserve::{Reserve, free_bytes},
    row_reads::{OpenFiles, read_range},
    scheduling::request_short_slice,
    writer::Writer,
};

/// How often the disk tells its figures, while there is something to do.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// The machine's own thread does a flush of at most so many bytes, if the previous flush took at most this time. Checkpoints, streams
/// and disk tables wait meanwhile.
const OWN_FLUSH_BYTES_MAX: usize = 256 << 10;
const OWN_FLUSH_TIME_MAX: Duration = Duration::from_millis(2);

/// What the disk's thread receives.
#[derive(Debug)]
pub enum Message {
    Input(Input),
    Remember(Arc<View>, Box<Definitions>),
}

/// Where to say something to the disk.
#[derive(Clone, Debug)]
pub struct DiskMailbox(Sender<Message>);

impl DiskMailbox {
    /// Says it.
    pub fn send(&self, message: ToDisk) {
        // Without its thread the process is about to end.
        let _ = self.0.send(Message::Input(Input::Local(message)));
    }

    /// Has the disk store a view and a catalog.
    pub fn remember(&self, view: Arc<View>, catalog: Definitions) {
        let _ = self.0.send(Message::Remember(view, Box::new(catalog)));
    }
}

/// A mailbox, and its other end.
pub fn mailbox() -> (DiskMailbox, Receiver<Message>) {
    let (sender, receiver) = channel();
    (DiskMailbox(sender), receiver)
}

/// Starts the threads of a disk. `hold_node` makes a hold on the node's mailbox.
///
/// # Errors
/// If the system gives no threads.
pub fn start(
    disk: Disk,
    directory: &Path,
    open_files: Arc<OpenFiles>,
    (mailbox, inputs): (DiskMailbox, Receiver<Message>),
    metrics: Metrics,
    to_worker: impl Fn(WorkerId, FromDisk, Option<Hold>) + Send + 'static,
    (to_node, hold_node): (impl Fn(Word) + Send + 'static, impl Fn() -> Hold + Send + 'static),
) -> io::Result<()> {
    let files = Arc::new(Files { directory: directory.into(), reserve: Reserve::new(directory), open_files });
    let (answers, own_files) = (mailbox.0.clone(), files.clone());
    let lane = move |lane: Lane, name: &'static str| -> io::Result<Sender<Request>> {
        let (sender, requests) = channel();
        let (answers, files) = (answers.clone(), files.clone());
        spawn(name, move || carry_out_all(lane, &files, &requests, &answers))?;
        Ok(sender)
    };
    let (log, background) = (lane(Lane::Log, "redo")?, lane(Lane::Background, "checkpoints")?);
    let stream = lane(Lane::Stream, "stream")?;
    let mut rows = None;
    spawn("disk", move || {
        // A durable commit wakes this thread three times, for a few microseconds each.
        if let Err(error) = request_short_slice() {
            tracing::debug!("cannot shorten the time slice of the disk thread: {error}");
        }
        let log = LogLane {
            files: own_files,
            writer: Writer::new(),
            thread: log,
            answers: mailbox.0.clone(),
            in_flight: 0,
            began: Time(0),
            is_quick: true,
        };
        run(disk, log, &inputs, &metrics, |effects| {
            // The workers that a flush concerns report to the node together.
            let _hold = (effects.len() > 1).then(&hold_node);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Io(Lane::Log, request) => unreachable!("`run` takes {request:?}"),
                    // A lane ends with the process.
                    Effect::Io(Lane::Background, request) => _ = background.send(request),
                    Effect::Io(Lane::Stream, request) => _ = stream.send(request),
                    Effect::Io(Lane::Rows, request) => {
                        match rows.get_or_insert_with(|| lane(Lane::Rows, "rows")) {
                            Ok(rows) => _ = rows.send(request),
                            Err(error) => {
                                let text = format!("cannot start the thread for row files: {error}");
                                let failure = Input::Io(Lane::Rows, Err(Fault { full: false, text }));
                                _ = mailbox.0.send(Message::Input(failure));
                            }
                        }
                    }
                    Effect::Worker(worker, message) => {
                        let hold = matches!(message, FromDisk::Flushed { .. }).then(&hold_node);
                        to_worker(worker, message, hold);
                    }
                    Effect::Node(word) => to_node(word),
                }
            }
        });
    })?;
    Ok(())
}

fn spawn(name: &str, main: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.into()).spawn(main).map(drop)
}

/// Chooses the thread for each request of [`Lane::Log`].
struct LogLane {
    files: Arc<Files>,
    writer: Writer,
    thread: Sender<Request>,
    answers: Sender<Message>,
    /// The requests that are not answered, and when the oldest began.
    in_flight: usize,
    began: Time,
    /// Whether the last one took at most [`OWN_FLUSH_TIME_MAX`].
    is_quick: bool,
}

impl LogLane {
    fn start(&mut self, request: Request, is_alone: bool) {
        let is_small =
            matches!(&request, Request::WriteThrough(.., bytes) if bytes.len() <= OWN_FLUSH_BYTES_MAX);
        self.in_flight += 1;
        if self.in_flight == 1 {
            self.began = Clock.now();
            if is_alone && is_small && self.is_quick {
                // The answer queues behind the inputs that have arrived meanwhile, so flushes cannot starve them.
                let answer = self.files.answer(Lane::Log, &mut self.writer, &request);
                _ = self.answers.send(Message::Input(Input::Io(Lane::Log, answer)));
                return;
            }
        }
        _ = self.thread.send(request);
    }

    fn note_answer(&mut self, now: Time) {
        self.in_flight -= 1;
        self.is_quick = now.since(std::mem::replace(&mut self.began, now)) <= OWN_FLUSH_TIME_MAX;
    }
}

/// Steps the machine until nobody can say anything to it. `carry_out` gets all effects but the requests of the log's lane.
fn run(
    mut disk: Disk,
    mut log: LogLane,
    inputs: &Receiver<Message>,
    metrics: &Metrics,
    mut carry_out: impl FnMut(&mut Vec<Effect>),
) {
    let (mut effects, mut told) = (Vec::new(), Time(0));
    loop {
        let now = Clock.now();
        let input = match disk.next_timeout() {
            Some(due) if due <= now => Err(RecvTimeoutError::Timeout),
            Some(due) => inputs.recv_timeout(due.since(now)),
            None => inputs.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        let now = Clock.now();
        match input {
            Ok(Message::Input(input)) => {
                if matches!(input, Input::Io(Lane::Log, _)) {
                    log.note_answer(now);
                }
                disk.step(now, input, &mut effects);
            }
            Ok(Message::Remember(view, catalog)) => disk.remember(now, &view, *catalog, &mut effects),
            Err(RecvTimeoutError::Timeout) => disk.step(now, Input::Timer, &mut effects),
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let requests: Vec<Effect> =
            effects.extract_if(.., |effect| matches!(effect, Effect::Io(Lane::Log, _))).collect();
        carry_out(&mut effects);
        let is_alone = requests.len() == 1;
        for request in requests {
            let Effect::Io(_, request) = request else { unreachable!("only those were taken") };
            log.start(request, is_alone);
        }
        if now.since(told) >= TELL_EVERY {
            told = now;
            metrics.tell("disk", &disk);
        }
    }
}

fn carry_out_all(lane: Lane, files: &Files, requests: &Receiver<Request>, answers: &Sender<Message>) {
    let mut writer = Writer::new();
    for request in requests {
        if answers.send(Message::Input(Input::Io(lane, files.answer(lane, &mut writer, &request)))).is_err() {
            return;
        }
    }
}

/// The state that the lanes share.
struct Files {
    directory: PathBuf,
    reserve: Reserve,
    open_files: Arc<OpenFiles>,
}

impl Files {
    fn answer(&self, lane: Lane, writer: &mut Writer, request: &Request) -> Result<Answer, Fault> {
        let mut removed_row_files = Vec::new();
        match request {
            Request::FreeSpace => self.reserve.maintain(),
            Request::Remove(names) => {
                removed_row_files.extend(names.iter().filter_map(|name| row_file_number(name)))
            }
            _ => {}
        }
        removed_row_files.iter().for_each(|&number| self.open_files.close(number));
        let attempt = || {
            carry_out(&self.directory, writer, request).map_err(|(path, error)| Fault {
                full: matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded),
                text: format!("{}: {error}", path.display()),
            })
        };
        let answer = self.reserve.retry(attempt, |answer| {
            answer.as_ref().is_err_and(|fault| fault.full)
                && lane != Lane::Rows
                && self.is_repeatable(request)
        });
        if !removed_row_files.is_empty() {
            self.reserve.maintain();
        }
        answer
    }

    fn is_repeatable(&self, failed: &Request) -> bool {
        match failed {
            // The kernel may have discarded the unwritten pages, so that a second flush would succeed without them.
            Request::Sync(_) => false,
            Request::Rename(old, _) => self.directory.join(old).exists(),
            _ => true,
        }
    }
}

/// Carries out a request, in this directory.
fn carry_out(
    directory: &Path,
    writer: &mut Writer,
    request: &Request,
) -> Result<Answer, (PathBuf, io::Error)> {
    let at = |name: &str| directory.join(name);
    let done = |path: PathBuf, result: io::Result<()>| match result {
        Ok(()) => Ok(Answer::Done),
        Err(error) => Err((path, error)),
    };
    match request {
        // Recovery begins with this request.
        Request::List => page_cache::discard(directory)
            .and_then(|()| list(directory))
            .map(Answer::Files)
            .map_err(|error| (directory.to_path_buf(), error)),
        Request::FreeSpace => {
            free_bytes(directory).map(Answer::FreeSpace).map_err(|error| (directory.to_path_buf(), error))
        }
        Request::Read(name) => fs::read(at(name)).map(Answer::Bytes).map_err(|error| (at(name), error)),
        Request::ReadAt(name, offset, bytes) => {
            read_range(&at(name), *offset as u64..(offset + bytes) as u64)
                .map(Answer::Bytes)
                .map_err(|error| (at(name), error))
        }
        Request::Create(name, bytes) => done(at(name), create(directory, writer, name, *bytes)),
        Request::Write(name, offset, bytes) => done(at(name), writer.write_at(&at(name), *offset, bytes)),
        Request::Sync(name) => {
            done(at(name), File::options().write(true).open(at(name)).and_then(|file| file.sync_data()))
        }
        Request::WriteThrough(name, offset, bytes) => {
            done(at(name), writer.write_through(&at(name), *offset, bytes))
        }
        Request::Replace(name, bytes) => done(at(name), replace(directory, writer, name, bytes)),
        Request::Rename(old, new) => {
            done(at(old), fs::rename(at(old), at(new)).and_then(|()| sync_directory(directory)))
        }
        Request::Remove(names) => {
            for name in names {
                match fs::remove_file(at(name)) {
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err((at(name), error)),
                    _ => {}
                }
            }
            done(directory.to_path_buf(), sync_directory(directory))
        }
    }
}

fn list(directory: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // What is not ours may have any name.
        if let Ok(name) = entry.file_name().into_string() {
            files.push((name, entry.metadata()?.len()));
        }
    }
    Ok(files)
}

fn create(directory: &Path, writer: &mut Writer, name: &str, bytes: usize) -> io::Result<()> {
    writer.create_zeros(&directory.join(name), bytes)?;
    sync_directory(directory)
}

/// A new file is written and flushed, then it takes the old one's name.
fn replace(directory: &Path, writer: &mut Writer, name: &str, bytes: &[u8]) -> io::Result<()> {
    let new = directory.join(format!("{name}.new"));
    writer.create(&new, bytes)?;
    fs::rename(&new, directory.join(name))?;
    sync_directory(directory)
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(directory: &Path, request: Request) {
        assert_eq!(carry_out(directory, &mut Writer::new(), &request).unwrap(), Answer::Done, "{request:?}");
    }

    #[test]
    fn recovery_reads_redo_from_the_disk() {
        // The usual temporary directory may have no disk behind it.
        let folder = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let segment = "redo-0000000001";
        fs::write(folder.path().join(segment), vec![1; 1 << 20]).unwrap();
        let bytes_from_disk = || {
            let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
            counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<u64>().ok()).unwrap()
        };
        carry_out(folder.path(), &mut Writer::new(), &Request::List).unwrap();
        let before = bytes_from_disk();
        carry_out(folder.path(), &mut Writer::new(), &Request::Read(segment.into())).unwrap();
        assert!(bytes_from_disk() - before >= 1 << 20);
    }

    #[test]
    fn requests_are_carried_out() {
        let folder = tempfile::tempdir().unwrap();
        let (directory, writer) = (folder.path(), &mut Writer::new());
        let (a, b) = ("a".to_string(), "b".to_string());
        done(directory, Request::Create(a.clone(), 3000));
        done(directory, Request::Write(a.clone(), 1024, b"bytes".to_vec()));
        done(directory, Request::Sync(a.clone()));
        done(directory, Request::Replace(b.clone(), b"first".to_vec()));
        done(directory, Request::Replace(b.clone(), b"second".to_vec()));
        let Ok(Answer::Bytes(bytes)) = carry_out(directory, writer, &Request::Read(a.clone())) else {
            panic!("it is there")
        };
        assert_eq!((bytes.len(), &bytes[1024..1029]), (3000, &b"bytes"[..]));
        assert_eq!(
            carry_out(directory, writer, &Request::Read(b.clone())).unwrap(),
            Answer::Bytes(b"second".to_vec())
        );
        let Ok(Answer::Files(mut files)) = carry_out(directory, writer, &Request::List) else {
            panic!("it is there")
        };
        files.sort();
        assert_eq!(files, [(a.clone(), 3000), (b.clone(), 6)]);
        let c = "c".to_string();
        done(directory, Request::Rename(a.clone(), c.clone()));
        assert_eq!(fs::read(directory.join("c")).unwrap(), bytes);
        done(directory, Request::Remove(vec![c.clone(), c]));
        let (path, error) = carry_out(directory, writer, &Request::Sync(a)).unwrap_err();
        assert_eq!((path, error.kind()), (directory.join("a"), ErrorKind::NotFound));
    }
}
