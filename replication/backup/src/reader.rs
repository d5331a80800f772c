//! Fetches, checks and decompresses files ahead of their use.

use futures_util::{StreamExt, stream, stream::BoxStream};
use tokio::task::spawn_blocking;
use twofold_proto::wire::{Malformed, Reader};
use twofold_stream::Event;

use crate::{
    Backup, Error, Location,
    file::{self, FILE_BYTES},
    manifest::data_name,
    segment::Segment,
};

/// Limits on the files that are being fetched. A log has many small files, so latency matters most there.
const FETCHED_BYTES: usize = 16 << 20;
const FETCHED_FILES: usize = 32;
const DECODED_FILES: usize = 3;

/// The checked contents of a file.
pub struct Contents {
    location: Location,
    name: String,
    events: Vec<u8>,
}

impl Contents {
    /// Must not be continued after an error.
    pub fn events(&self) -> impl Iterator<Item = Result<Event, Error>> {
        let mut reader = Reader::new(&self.events, "event");
        std::iter::from_fn(move || {
            (!reader.is_empty()).then(|| Event::parse(&mut reader).map_err(|error| self.damaged(error)))
        })
    }

    pub fn damaged(&self, malformed: Malformed) -> Error {
        self.location.invalid(&self.name, &format!("is damaged: {malformed}"))
    }
}

/// A sequence of files. It continues after one that cannot be read.
pub struct Files<'a> {
    pub count: usize,
    pub contents: BoxStream<'a, Result<Contents, Error>>,
}

/// Reads the files of a backup, and then those of some segments.
pub fn read<'a>(location: &'a Location, backup: Option<&'a Backup>, log: &'a [Segment]) -> Files<'a> {
    let (id, files) = backup.map_or(("", &[][..]), |backup| (&backup.id, &backup.manifest.files));
    let count = files.len() + log.iter().map(|segment| segment.leading as usize + 1).sum::<usize>();

    let largest = files.iter().map(|file| file.bytes as usize).max();
    let names =
        files.iter().enumerate().map(move |(number, file)| (data_name(id, number), Some(file.checksum)));
    let base = fetch(location, names, largest);
    let largest =
        log.iter().map(|segment| if segment.leading > 0 { FILE_BYTES } else { segment.bytes as usize }).max();
    let log = fetch(location, log.iter().flat_map(Segment::names).map(|name| (name, None)), largest);
    Files { count, contents: base.chain(log).boxed() }
}

fn fetch<'a>(
    location: &'a Location,
    files: impl Iterator<Item = (String, Option<u32>)> + Send + 'a,
    largest: Option<usize>,
) -> BoxStream<'a, Result<Contents, Error>> {
    let fetches = files.map(|(name, checksum)| {
        let location = location.clone();
        tokio::spawn(async move { (location.read(&name).await, location, name, checksum) })
    });
    let at_once = (FETCHED_BYTES / largest.unwrap_or(0).max(1)).clamp(1, FETCHED_FILES);
    let decodes = stream::iter(fetches).buffered(at_once).map(|fetched| {
        spawn_blocking(move || {
            let (bytes, location, name, checksum) = fetched?;
            let events = file::decode(&name, &location.decrypt(&name, bytes?)?, checksum)
                .map_err(|problem| location.invalid(&name, &problem))?;
            Ok(Contents { location, name, events })
        })
    });
    decodes.buffered(DECODED_FILES).map(|decoded| decoded?).boxed()
}
