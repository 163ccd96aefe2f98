//! This node's membership in the voter set: whether it votes, and its reports to the leader. Pure, as all of
//! [`machine`](crate::machine).
//!
//! A controller that is not a voter can become one at any moment. So it follows a voter's rules: it fetches only from
//! the end of its synced log, and answers vote requests by comparing logs, because a candidate may know a newer voter
//! set.

use crate::machine::history::History;
use crate::machine::role::{Follower, KnownLeader, Observer, Role, Unattached};
use crate::machine::step::{Effect, Report};
use crate::machine::{Machine, Settings};
use crate::voters::{KRAFT_VERSIONS, Voter};
use vltava_protocol::types::{Millis, Offset};

/// This process's place among the committed voters, as far as it has seen it while it had caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seat {
    /// Neither this node nor its former self was seen among them.
    Unknown,
    /// Its former self is a voter: the same node with another directory.
    Former,
    /// Its former self was removed, and the node has not joined yet.
    Vacant,
    /// The node has been a voter. If it is none now, an operator has removed it.
    Held,
}

impl Settings {
    /// Whether this node is a controller, and so may vote some day.
    pub(crate) const fn is_controller(&self) -> bool {
        !self.endpoints.is_empty()
    }

    /// This node's own entry for a voter set.
    pub(crate) fn voter(&self) -> Voter {
        let endpoints = self.endpoints.clone();
        Voter { key: self.me, endpoints, kraft_versions: KRAFT_VERSIONS }
    }
}

/// Whether a node may stand for election. One that was removed still may until it knows that its removal is committed:
/// it may be the only one whose log is long enough.
pub(crate) fn may_stand(settings: &Settings, history: &History, committed: Option<Offset>) -> bool {
    let is_removal_open = || {
        history.voters_at().is_some_and(|at| committed.is_none_or(|end| at >= end))
            && history.earlier_voters().is_some_and(|voters| voters.contains(settings.me))
    };
    history.voters().contains(settings.me) || is_removal_open()
}

impl Machine {
    /// Whether this node may stand for election.
    pub(crate) fn stands(&self) -> bool {
        may_stand(&self.settings, &self.history, self.committed)
    }

    /// The voters may have changed: a node that votes now begins to follow or to wait for an election, and one that
    /// votes no more only observes. The vote that it has given in this epoch stays given.
    pub(crate) fn follow_voters(&mut self, now: Millis) -> Vec<Effect> {
        let epoch = self.epoch();
        let voted = self.election_state().voted;
        let stands = self.stands();
        let role = match &self.role {
            Role::Observer(role) if stands => match &role.leader {
                Some(leader) => {
                    let leader = KnownLeader {
                        deadline: now + self.settings.fetch_timeout_ms,
                        ..leader.clone()
                    };
                    Role::Follower(Follower { epoch, leader, voted, retries: 0 })
                }
                None => {
                    let election_at = now + self.election_timeout();
                    Role::Unattached(Unattached { epoch, voted, election_at })
                }
            },
            Role::Follower(role) if !stands => {
                let leader = Some(role.leader.clone());
                Role::Observer(Observer { epoch, leader, voted, is_leader_lost: false })
            }
            Role::Unattached(_) | Role::Prospective(_) | Role::Candidate(_) if !stands => {
                Role::Observer(Observer { epoch, leader: None, voted, is_leader_lost: false })
            }
            _ => return Vec::new(),
        };
        let retry_at = self.retry_at;
        let fetches = !matches!(self.role, Role::Prospective(_) | Role::Candidate(_));
        let mut effects = self.enter(role);
        // Keep the fetch that is in flight or scheduled across the role change.
        self.retry_at = retry_at;
        if !fetches {
            effects.extend(self.fetch_now());
        }
        effects
    }

    /// Notes this node's place among the voters. Old records of the log say nothing about it.
    pub(crate) fn follow_seat(&mut self, now: Millis) {
        let is_current = matches!(self.role, Role::Leader(_))
            || (self.role.known_leader().is_some() && self.has_caught_up());
        let Some(committed) = self.committed.filter(|_| is_current && self.settings.auto_format)
        else {
            return;
        };
        let (me, Some(voters)) = (self.settings.me, self.history.at(committed).1) else { return };
        // A node that lags may learn with one response that it was added and removed.
        let since = self.seat_at.replace(committed).unwrap_or(committed);
        let was_voter = self.history.names(me, since..committed);
        self.seat = match (self.seat, voters.get(me.id)) {
            (Seat::Held, _) => Seat::Held,
            _ if was_voter => Seat::Held,
            (_, Some(_)) if voters.contains(me) => Seat::Held,
            (_, Some(_)) => Seat::Former,
            (Seat::Former, None) => {
                // The quorum is short of a voter now, so the request to join must not wait.
                self.role.known_leader_mut().into_iter().for_each(|leader| leader.report_at = now);
                Seat::Vacant
            }
            (seat, None) => seat,
        };
    }

    /// Whether this node, while it is no voter, asks to become one.
    fn wants_vote(&self) -> bool {
        match self.seat {
            Seat::Unknown => self.settings.auto_join,
            Seat::Former | Seat::Vacant => true,
            Seat::Held => false,
        }
    }

    /// Whether this node looks after its own membership, and is on its way to become a voter.
    pub(crate) fn is_joining(&self) -> bool {
        let settings = &self.settings;
        let voters = self.history.voters();
        // Before its first fetch a node does not know whether it has a former self.
        let has_former_self =
            self.seat != Seat::Held && (voters.is_empty() || voters.get(settings.me.id).is_some());
        settings.auto_format
            && settings.is_controller()
            && !voters.contains(settings.me)
            && (self.wants_vote() || has_former_self)
    }

    /// The request about its own voter entry (update, join or replace) that this node must send the leader, if any.
    fn report(&self) -> Option<Report> {
        let settings = &self.settings;
        let leader = self.role.known_leader().filter(|_| settings.is_controller())?;
        // The leader cannot change the voters before it has a high watermark.
        leader.high_watermark?;
        let voters = self.history.voters();
        let is_dynamic = self.history.kraft_version() > 0;
        match &self.role {
            Role::Follower(_) if is_dynamic => voters
                .is_outdated_by(&settings.voter(), settings.is_host_guessed)
                .then_some(Report::Update),
            Role::Follower(_) => (!leader.knows_me).then_some(Report::Update),
            // The former self leaves only when this node can take its place at once.
            Role::Observer(_) if is_dynamic && self.wants_vote() && self.has_caught_up() => {
                let earlier = voters.get(settings.me.id).map(|voter| voter.key);
                Some(earlier.map_or(Report::Join, Report::Replace))
            }
            _ => None,
        }
    }

    /// When this node next asks the leader to add or update its voter entry.
    pub(crate) fn report_at(&self) -> Option<Millis> {
        self.report().and_then(|_| self.role.known_leader()).map(|leader| leader.report_at)
    }

    /// Asks the leader to add or update this node's voter entry, periodically until that takes effect.
    pub(crate) fn report_when_due(&mut self, now: Millis) -> Option<Effect> {
        let report = self.report()?;
        let epoch = self.epoch();
        let timeout_ms = self.settings.fetch_timeout_ms;
        let leader = self.role.known_leader_mut().filter(|leader| leader.report_at <= now)?;
        leader.report_at = now + timeout_ms;
        Some(Effect::Report { to: leader.id, epoch, report })
    }

    /// Records that the leader has accepted this node's request about its own voter entry.
    pub(crate) fn reported(&mut self) {
        if let Some(leader) = self.role.known_leader_mut() {
            leader.knows_me = true;
        }
    }
}
