//! How a catalog travels from a management node: whole at first, and as deltas after that.
//!
//! The body of a [`Kind::CatalogOrd`] is a [versioned](crate::format) [`Catalog`], or the same header, a CBOR tag and an [`Update`].

use std::collections::BTreeMap;

use minicbor::{Decode, Encode, data::Tagged};

use super::Definitions;
use crate::{
    catalog::delta::CatalogDelta,
    format::{self, ClusterVersion},
    ids::TableId,
    link::Link,
    message::{Catalog, FailedBuild, Kind},
    wire::Malformed,
};

/// A catalog is an array, so any tag would do.
const TAG: u64 = 15;
/// The encoding of that tag.
const TAG_BYTE: u8 = 0xc0 | TAG as u8;

/// Turns one catalog into another, including the parts that a [`CatalogDelta`] ignores.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Update {
    #[n(0)]
    delta: CatalogDelta,
    #[n(1)]
    identity: u64,
    #[n(2)]
    closed: BTreeMap<TableId, Option<TableId>>,
    /// `None` if they are unchanged.
    #[cbor(n(3), decode_with = "crate::format::strict")]
    failed_builds: Option<Vec<FailedBuild>>,
}

impl Update {
    /// The update from `old` to `new`.
    pub fn between(old: &Definitions, new: &Definitions) -> Update {
        Update {
            delta: old.delta_to(new),
            identity: new.identity,
            closed: new.closed.clone(),
            failed_builds: (old.failed_builds != new.failed_builds).then(|| new.failed_builds.clone()),
        }
    }

    /// Changes a catalog.
    ///
    /// # Errors
    /// If the update was made for another version. The catalog is then unchanged.
    pub fn apply(self, catalog: &mut Definitions) -> Result<(), Malformed> {
        if self.delta.from != catalog.version {
            return Err(Malformed("catalog update: it does not follow the previous one"));
        }
        catalog.apply(&self.delta)?;
        catalog.identity = self.identity;
        catalog.closed = self.closed;
        if let Some(failed_builds) = self.failed_builds {
            catalog.failed_builds = failed_builds;
        }
        Ok(())
    }

    /// Its stored form.
    ///
    /// # Panics
    /// Never: writing to a vector cannot fail.
    pub fn to_bytes(&self) -> Vec<u8> {
        minicbor::to_vec_with(Tagged::<TAG, _>::new(self), &mut { self.delta.version })
            .expect("writing to a vector cannot fail")
    }

    /// Reads [`Update::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are not an update.
    pub fn parse(bytes: &[u8]) -> Result<Update, Malformed> {
        minicbor::decode_with(bytes, &mut ClusterVersion::default())
            .map(Tagged::<TAG, _>::into_value)
            .map_err(|_| Malformed("catalog update"))
    }
}

impl Link {
    /// Sends a catalog. `previous` is the last one that was sent on this link, if the peer can be relied on to have it.
    pub fn send_catalog(
        &mut self,
        version: ClusterVersion,
        previous: Option<&Definitions>,
        catalog: &Definitions,
    ) {
        match previous {
            None => self.send_versioned(Kind::CatalogOrd, version, catalog),
            Some(previous) => self.send(Kind::CatalogOrd as u8, 0, |out| {
                format::put_header(version, out);
                out.extend(Update::between(previous, catalog).to_bytes());
            }),
        }
    }
}

/// Follows the catalogs that one management node sends on one link.
///
/// A delta is never applied to another link's catalog, because a metadata store that was lost can reuse version numbers.
#[derive(Debug, Default)]
pub struct CatalogReceiver {
    last: Option<Definitions>,
    /// Whether a gap has been reported since the last whole catalog.
    has_gap: bool,
}

impl CatalogReceiver {
    /// Takes the body of a [`Kind::CatalogOrd`], and returns the sender's catalog. The result shares what it can with `adopted`, the
    /// catalog in use, so that comparing them stays cheap whichever link is ahead. Returns `None` for deltas after a gap.
    ///
    /// # Errors
    /// If the body is invalid, or is the first delta that does not apply. The caller must then close the connection, which makes
    /// the management node send the whole catalog.
    pub fn receive(&mut self, body: &[u8], adopted: &Definitions) -> Result<Option<Definitions>, Malformed> {
        let catalog = match format::split(body) {
            (version, update @ [TAG_BYTE, ..]) => {
                if self.has_gap {
                    return Ok(None);
                }
                self.has_gap = true;
                version.check()?;
                let mut catalog =
                    self.last.take().ok_or(Malformed("catalog update: there is no catalog yet"))?;
                Update::parse(update)?.apply(&mut catalog)?;
                catalog
            }
            _ => adopted.replaced_by(&format::decode::<Catalog>(body)?),
        };
        self.has_gap = false;
        Ok(Some(self.last.insert(if catalog == *adopted { adopted.clone() } else { catalog }).clone()))
    }
}
