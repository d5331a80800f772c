//! The newest catalog that any management node has sent.

use std::{collections::BTreeMap, ops::Deref};

use twofold_proto::{
    catalog::{CatalogReceiver, Definitions},
    link::links::LinkId,
    wire::Malformed,
};

use crate::request::CatalogVersion;

#[derive(Debug, Default)]
pub(super) struct KnownCatalog {
    current: Definitions,
    is_known: bool,
    /// By the links to management nodes.
    receivers: BTreeMap<LinkId, CatalogReceiver>,
    /// The last version that the driver was offered, and the catalog that it has yet to take.
    offered: Option<CatalogVersion>,
    untaken: Option<(u32, Definitions)>,
}

impl KnownCatalog {
    /// Whether any has arrived.
    #[inline]
    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// See [`CatalogReceiver::receive`].
    pub fn receive(&mut self, link: LinkId, body: &[u8]) -> Result<Option<Definitions>, Malformed> {
        self.receivers.entry(link).or_default().receive(body, &self.current)
    }

    pub fn forget_link(&mut self, link: LinkId) {
        self.receivers.remove(&link);
    }

    /// Returns false if the present one is at least as new.
    pub fn adopt(&mut self, catalog: Definitions) -> bool {
        let is_newer = !self.is_known || catalog.version > self.current.version;
        if is_newer {
            (self.current, self.is_known) = (catalog, true);
        }
        is_newer
    }

    /// Forgets the tables of a cluster that has been recreated.
    pub fn clear(&mut self) {
        self.current = Definitions::default();
    }

    /// Lets the driver take it, unless it has been offered already. `begun` is the start time of the cluster.
    pub fn offer(&mut self, begun: u32) {
        let version = Some(CatalogVersion { begun, number: self.current.version });
        if std::mem::replace(&mut self.offered, version) != version {
            self.untaken = Some((begun, self.current.clone()));
        }
    }

    #[inline]
    pub fn take(&mut self) -> Option<(u32, Definitions)> {
        self.untaken.as_ref()?;
        self.untaken.take()
    }
}

impl Deref for KnownCatalog {
    type Target = Definitions;

    #[inline]
    fn deref(&self) -> &Definitions {
        &self.current
    }
}
