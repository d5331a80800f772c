//! Requests of the change stream. Each is sent once, because its caller knows which other node to try.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, WorkerId},
    link::links::LinkId,
    message::{Kind, StreamReply, StreamRequest, control_with_tail},
    time::Time,
    wire::Malformed,
};

use super::{Client, DEFAULT_DEADLINE, NEVER, cluster::Peer};
use crate::request::Answer;

/// The requests that one client can have in flight.
const IN_FLIGHT_MAX: usize = 1024;

#[derive(Debug)]
struct Sent {
    token: u64,
    link: LinkId,
    deadline: Time,
}

/// The requests in flight, by number.
#[derive(Debug, Default)]
pub(super) struct StreamRequests {
    sent: BTreeMap<u32, Sent>,
    next: u32,
}

impl StreamRequests {
    pub fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    pub fn due(&self) -> Time {
        self.sent.first_key_value().map_or(NEVER, |(_, sent)| sent.deadline)
    }
}

impl Client {
    pub(super) fn submit_stream(&mut self, token: u64, request: &StreamRequest) {
        if let Err(error) = self.send_stream(token, request) {
            self.answer_error(token, error);
        }
    }

    fn send_stream(&mut self, token: u64, request: &StreamRequest) -> Result<(), Error> {
        self.partitions()?;
        if self.streams.sent.len() >= IN_FLIGHT_MAX {
            let text = format!("{IN_FLIGHT_MAX} change stream requests are already in flight");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        let number = self.streams.next;
        self.streams.next = number.wrapping_add(1);
        let link = self.stream_link(request).unwrap_or(LinkId::NONE);
        let Some(connection) = self.links.get_mut(link).filter(|link| link.is_connected()) else {
            let peer = match request {
                StreamRequest::Head(node) | StreamRequest::Log(node, _) => format!("data node {node}"),
                StreamRequest::Export(export) => format!("the primary of partition {}", export.partition),
                StreamRequest::Catalog(_) => "a management node".into(),
            };
            return Err(Error::new(ErrorCode::NotServing, format!("cannot reach {peer}")));
        };
        connection.send_control(Kind::StreamReq, &(number, request));
        self.streams.sent.insert(number, Sent { token, link, deadline: self.now + DEFAULT_DEADLINE });
        Ok(())
    }

    fn stream_link(&mut self, request: &StreamRequest) -> Option<LinkId> {
        match request {
            // Any worker can relay the request to its node's disk.
            StreamRequest::Head(node) | StreamRequest::Log(node, _) => {
                let member = self.cluster.view.member(*node)?;
                let worker = WorkerId((self.streams.next % u32::from(member.workers)) as u16);
                self.links.to(Endpoint::new(*node, worker), member.incarnation)
            }
            StreamRequest::Export(export) => {
                (export.partition.0 < self.cluster.map.partitions()).then(|| self.route(export.partition))
            }
            StreamRequest::Catalog(_) => {
                let is_usable = |id: &LinkId| {
                    matches!(self.peers[id], Peer::Management)
                        && self.links.get(*id).is_some_and(|link| link.is_connected())
                };
                let usable: Vec<LinkId> = self.peers.keys().copied().filter(is_usable).collect();
                (!usable.is_empty()).then(|| *self.random.pick(&usable))
            }
        }
    }

    pub(super) fn on_stream_conf(&mut self, body: &[u8]) -> Result<(), Malformed> {
        let ((number, result), data) = control_with_tail::<(u32, Result<StreamReply, Error>)>(body)?;
        match (self.streams.sent.remove(&number), result) {
            (Some(sent), Ok(reply)) => {
                self.answer(sent.token, Answer::Stream(Box::new(reply), data.to_vec()))
            }
            (Some(sent), Err(error)) => self.answer_error(sent.token, error),
            (None, _) => {}
        }
        Ok(())
    }

    /// Fails the requests that are overdue or have lost their link.
    pub(super) fn expire_stream_requests(&mut self) {
        let is_lost =
            |_: &u32, sent: &mut Sent| sent.deadline <= self.now || self.links.get(sent.link).is_none();
        for (_, sent) in self.streams.sent.extract_if(.., is_lost).collect::<Vec<_>>() {
            let text = "a node did not answer a change stream request";
            self.answer_error(sent.token, Error::new(ErrorCode::Timeout, text));
        }
    }

    pub(super) fn submit_schema(&mut self, token: u64) {
        let feature = "backup, replication or a change stream";
        match self.partitions() {
            // A backup must not mistake the visible tables for all.
            _ if let Some(grant) = &self.grant => {
                self.answer_error(token, grant.denial(format_args!("use {feature}")))
            }
            Err(error) => self.answer_error(token, error),
            Ok(_) if !self.is_ready() => self.answer_error(
                token,
                Error::new(ErrorCode::NotServing, "the cluster has no membership view yet"),
            ),
            Ok(_) => self.answer(token, Answer::Schema(self.catalog().clone())),
        }
    }
}
