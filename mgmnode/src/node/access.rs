//! What restricted clients may ask of a management node. See `docs/internals/restricted-clients.md`.

use std::sync::Arc;

use twofold_proto::{
    access::{Grant, Right},
    catalog::Purpose,
    error::{Error, ErrorCode},
    link::{Hello, links::LinkId},
    message::{CatalogChange, Kind, control_with_tail},
    time::Time,
    wire::Malformed,
};

use super::{Effect, ManagementNode};

impl ManagementNode {
    pub(super) fn admit_restricted(
        &mut self,
        connection: u64,
        hello: &Hello,
        grant: Arc<Grant>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        grant.check_hello(hello)?;
        if let Some(link) = self.links.to(hello.from, hello.incarnation)
            && self.grants.get(&link).is_none_or(|known| known.name != grant.name)
        {
            return Err(grant.foreign_session());
        }
        self.hello(connection, hello, Some(grant), effects);
        Ok(())
    }

    pub(super) fn restricted_message(
        &mut self,
        now: Time,
        link: LinkId,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        match kind {
            // A trusted peer's view can show that the metadata store is outdated.
            Kind::ViewOrd => Ok(()),
            Kind::CatalogReq => self.catalog_request(now, link, body),
            Kind::StreamReq => {
                let denial = self.grants[&link].denial("read the change stream");
                if let Some(link) = self.links.get_mut(link) {
                    link.send_stream_conf(control_with_tail(body)?.0, &Err(denial));
                }
                Ok(())
            }
            _ => Err(Malformed("message from a restricted client")),
        }
    }

    /// Why the peer's certificate forbids a change. It permits only the one that a table's first large value needs.
    pub(super) fn denial_of(&self, link: LinkId, change: &CatalogChange) -> Option<Error> {
        let grant = self.grants.get(&link)?;
        let &CatalogChange::AddParts(id) = change else { return Some(grant.denial("change the schema")) };
        match self.register.definitions().table_by_id(id) {
            // A follower's catalog can be behind.
            _ if self.leading.is_none() => Some(self.no_leader()),
            None => Some(Error::new(ErrorCode::NoSuchTable, format!("table number {id} was dropped"))),
            Some(table) if table.purpose == Purpose::User && grant.permits(Right::Write, &table.name) => None,
            Some(_) => Some(grant.denial(format_args!("write to table number {id}"))),
        }
    }
}
