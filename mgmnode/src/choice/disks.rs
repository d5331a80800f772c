//! Removes members whose disks hang, and replaces a group's last nodes if their disks are unusable. See "Failed and hung disks" in
//! `docs/internals/membership.md`.

use std::time::Duration;

use twofold_proto::{
    ids::GroupId,
    message::DiskRep,
    view::{Member, MemberState},
};

use super::{Choice, life};

/// A disk hangs once its node has waited this long. A commit that began with the hang then still meets the default deadline of 5 s.
const HANG_MIN: Duration = Duration::from_secs(3);
/// The limit is at least this many failure timeouts, and so grows under overload.
const HANG_FAILURE_TIMEOUTS: u32 = 6;
/// A node is removed only if it has waited this many times as long as a buddy recently did.
const SLOWER: u32 = 3;

impl Choice<'_> {
    fn disk(&self, member: &Member) -> Option<&DiskRep> {
        self.fresh(life(member))?.disk.as_ref()
    }

    fn hangs(&self, disk: &DiskRep) -> bool {
        disk.wait >= HANG_MIN.max(self.config.failure() * HANG_FAILURE_TIMEOUTS)
    }

    /// Whether `buddy` stays, and its disk works while `unusable` has failed or hangs.
    fn outlasts(&self, buddy: &Member, unusable: &DiskRep) -> bool {
        let heard = self.lively(life(buddy)).filter(|heard| heard.report.leaving.is_none());
        let Some(disk) = heard.and_then(|heard| heard.disk.as_ref()) else { return false };
        // A disk without work has no waits either, so it must also have stored something that the other has not.
        let is_ahead = disk.flushed > unusable.flushed || disk.stored_view > unusable.stored_view;
        let is_faster = self.hangs(unusable) && is_ahead && disk.longest_wait * SLOWER <= unusable.wait;
        disk.failure.is_none() && (unusable.failure.is_some() || is_faster)
    }

    /// Drops the members whose disks hang while that of an `up` buddy works. A node whose disk has failed leaves by itself.
    pub(super) fn drop_hung(&self, next: &mut Vec<Member>) {
        let members = next.clone();
        next.retain(|member| {
            let Some(disk) = self.disk(member).filter(|disk| self.hangs(disk)) else { return true };
            let is_buddy = |other: &&Member| {
                let shares_rows = self.group_of(other.node) == self.group_of(member.node);
                other.state == MemberState::Up && (shares_rows || self.is_new(member.node))
            };
            !members.iter().filter(is_buddy).any(|buddy| self.outlasts(buddy, disk))
        });
    }

    /// Replaces the `up` members of groups that have no usable disk by `ready` ones.
    ///
    /// Nothing becomes durable while such a member counts, so its buddy would never be promoted in the usual way. All groups change in
    /// one view: a system restart must not combine a new copy with another group's older disk.
    pub(super) fn replace_unusable(&self, next: &mut Vec<Member>) {
        let mut replaced = next.clone();
        for group in self.groups() {
            let heirs = self.heirs(group);
            if heirs.is_empty() {
                continue;
            }
            let is_of_group = |member: &Member| self.group_of(member.node) == group;
            replaced.retain(|member| !is_of_group(member) || member.state != MemberState::Up);
            for member in replaced.iter_mut().filter(|member| is_of_group(member)) {
                member.state = if heirs.contains(member) { MemberState::Up } else { MemberState::Syncing };
            }
        }
        let mut up = replaced.iter().filter(|member| member.state == MemberState::Up);
        if replaced != *next && up.all(|member| self.reaches_all_copies(member, &replaced)) {
            *next = replaced;
        }
    }

    /// The `ready` members that can take over from all `up` members of the group.
    fn heirs(&self, group: GroupId) -> Vec<Member> {
        let succeeds = |heir: &Member, up: &Member| {
            let heard = self.fresh(life(up)).filter(|heard| heard.report.view == self.view.number);
            heard.is_some_and(|heard| heard.report.counts.contains(&life(heir)))
                && self.disk(up).is_some_and(|disk| self.outlasts(heir, disk))
        };
        let is_heir = |member: &&Member| {
            member.state == MemberState::Ready
                && self.group_of(member.node) == group
                && self.disk(member).is_some_and(|disk| disk.caught_up == Some(self.view.number))
                && self.is_heard_by_all(member, &self.view.members)
                && self.up_members(group).all(|up| succeeds(member, up))
        };
        self.view.members.iter().filter(is_heir).copied().collect()
    }

    /// Whether every `up` member could restore a cut that this member's disk determines.
    fn reaches_all_copies(&self, member: &Member, members: &[Member]) -> bool {
        let Some(own) = self.disk(member) else { return false };
        let mut up = members.iter().filter(|other| other.state == MemberState::Up);
        up.all(|other| self.disk(other).is_some_and(|disk| disk.oldest <= own.flushed))
    }

    /// Whether a `ready` member's disk is too old to be `up`. After a replacement, the durable epoch does not yet rule that out.
    pub(super) fn lags_behind_copies(&self, member: &Member, next: &[Member]) -> bool {
        self.disk(member).is_some() && !self.reaches_all_copies(member, next)
    }

    /// The reason to give if this member is dropped for its disk.
    pub(super) fn disk_fault(&self, member: &Member) -> Option<String> {
        let disk = self.disk(member)?;
        match &disk.failure {
            Some(failure) => Some(format!("its disk has failed: {failure}")),
            None => self.hangs(disk).then(|| {
                format!(
                    "its disk has completed no flush for {} ms, unlike its buddy's",
                    disk.wait.as_millis()
                )
            }),
        }
    }
}
