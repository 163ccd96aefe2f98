//! Golden scripts of the Raft state machine: events, and their effects.

use std::fmt::Write as _;

use goldenscript::Command;

use crate::control::Control;
use crate::machine::history::History;
use crate::machine::role::Role;
use crate::machine::shape::{OffsetAndEpoch, Shape};
use crate::machine::step::{Effect, ElectionRequest, Event, Fetched, Voted, VoterChange};
use crate::machine::{LeaderAndEpoch, Machine, Settings};
use crate::quorum_state::ElectionState;
use crate::voters::{Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, Uuid};
use vltava_testing::{Outcome, scripts};

#[derive(Default)]
struct Node {
    machine: Option<Machine>,
    now: Millis,
}

fn position(text: &str) -> Outcome<OffsetAndEpoch> {
    let (offset, epoch) = text.split_once('@').ok_or("offset@epoch")?;
    Ok(OffsetAndEpoch::new(offset.parse()?, epoch.parse()?))
}

pub(super) fn settings(id: i32) -> Settings {
    Settings {
        me: ReplicaKey::new(id, Uuid::ZERO),
        endpoints: Vec::new(),
        is_host_guessed: false,
        auto_join: false,
        auto_format: false,
        fetch_timeout_ms: 2_000,
        election_timeout_ms: 1_000,
        election_backoff_max_ms: 1_000,
        retry_backoff_ms: 20,
        request_timeout_ms: 2_000,
    }
}

/// The replica of node `id` in a known directory.
fn known_key(id: i32) -> ReplicaKey {
    ReplicaKey::new(id, Uuid::from_bytes([u8::try_from(id).expect("a small id"); 16]))
}

fn voter(id: i32, port: u16) -> Voter {
    Voter {
        key: known_key(id),
        endpoints: vec![Endpoint { name: "C".into(), host: "host".into(), port }],
        kraft_versions: KRAFT_VERSIONS,
    }
}

/// The voters of `1,2,old3`, where node 3 has an earlier directory.
fn voters(ids: &str) -> Outcome<VoterSet> {
    let voters = ids.split(',').filter(|id| !id.is_empty()).map(|id| {
        let mut voter = voter(id.trim_start_matches("old").parse()?, 1);
        if id.starts_with("old") {
            voter.key.directory_id = Uuid::from_bytes([99; 16]);
        }
        Ok(voter)
    });
    Ok(VoterSet::new(voters.collect::<Result<Vec<_>, std::num::ParseIntError>>()?))
}

/// `node id= voters=1,2 [epoch=] [log=10@1,20@3] [bootstrap=] [leader=] [voted=]`: each log entry is the end of an
/// epoch. With `in_log=5` the voters are at that offset of the log, and those of `before` were in effect before.
/// `controller=true` gives the node an endpoint, and `join=true` has it become a voter by itself.
/// `format=true` is `controller.quorum.auto.format.enable`, and `port` the port that it advertises.
/// `incomplete=true` marks its log as incomplete.
fn node(command: &Command, now: Millis) -> Outcome<Machine> {
    let mut args = command.consume_args();
    let id = args.lookup_parse("id")?.unwrap_or(1);
    let ids: String = args.lookup_parse("voters")?.unwrap_or_default();
    let epoch = args.lookup_parse("epoch")?.unwrap_or(0);
    let log: String = args.lookup_parse("log")?.unwrap_or_default();
    let bootstrap = args.lookup_parse("bootstrap")?.unwrap_or(false);
    let leader_id = args.lookup_parse("leader")?;
    let voted = args.lookup_parse("voted")?.map(|id| ReplicaKey::new(id, Uuid::ZERO));
    let in_log: Option<i64> = args.lookup_parse("in_log")?;
    let earlier: Option<String> = args.lookup_parse("before")?;
    let is_controller = args.lookup_parse("controller")?.unwrap_or(false);
    let auto_join = args.lookup_parse("join")?.unwrap_or(false);
    let auto_format = args.lookup_parse("format")?.unwrap_or(false);
    let synced = args.lookup_parse("synced")?;
    let is_incomplete = args.lookup_parse("incomplete")?.unwrap_or(false);
    let port = args.lookup_parse("port")?.unwrap_or(1);
    args.reject_rest()?;
    let mut shape = Shape::default();
    for end in log.split(',').filter(|end| !end.is_empty()) {
        let OffsetAndEpoch { offset, epoch } = position(end)?;
        shape.append(epoch, offset - shape.end);
    }
    shape.synced = synced.unwrap_or(shape.end);
    let in_log = in_log.or(bootstrap.then_some(-1));
    let history = match in_log {
        Some(offset) => {
            let mut history = History::default();
            history.add(-1, &Control::KraftVersion(1));
            if let Some(earlier) = earlier {
                history.add(-1, &Control::Voters(voters(&earlier)?));
            }
            history.add(offset, &Control::Voters(voters(&ids)?));
            history
        }
        None => {
            let ids = voters(&ids)?;
            let ids = ids.iter().map(|voter| (voter.key.id, "localhost", 9093));
            History::default().with_fixed(VoterSet::fixed("CONTROLLER", ids))
        }
    };
    let settings = if is_controller {
        let Voter { key: me, endpoints, .. } = voter(id, port);
        Settings { me, endpoints, auto_join, auto_format, ..settings(id) }
    } else {
        settings(id)
    };
    Ok(Machine::new(
        settings,
        history,
        ElectionState { epoch, leader_id, voted },
        shape,
        Random::new(1),
        now,
    )
    .with_incomplete_log(is_incomplete))
}

fn fetched(command: &Command) -> Outcome<Event> {
    let mut args = command.consume_args();
    let mut fetched = Fetched {
        leader: LeaderAndEpoch {
            leader_id: args.lookup_parse("leader")?,
            epoch: args.lookup_parse("epoch")?.unwrap_or(0),
        },
        high_watermark: args.lookup_parse("hw")?,
        ..Default::default()
    };
    if let Some(code) = args.lookup_parse("error")? {
        fetched.code = ErrorCode::from_code(code);
    }
    if let Some(at) = args.lookup_parse::<String>("diverging")? {
        fetched.diverging = Some(position(&at)?);
    }
    if let Some(at) = args.lookup_parse::<String>("snapshot")? {
        fetched.snapshot = Some(position(&at)?);
    }
    // `voters=7:1,2`: the record at offset 7.
    if let Some(text) = args.lookup_parse::<String>("voters")? {
        let (offset, ids) = text.split_once(':').ok_or("offset:ids")?;
        fetched.control.push((offset.parse()?, Control::Voters(voters(ids)?)));
    }
    for batch in args.rest_pos() {
        let (range, epoch) = batch.value.split_once('@').ok_or("first-last@epoch")?;
        let (first, last) = range.split_once('-').ok_or("first-last@epoch")?;
        fetched.batches.push((epoch.parse()?, first.parse()?, last.parse()?));
    }
    args.reject_rest()?;
    Ok(Event::Fetched(fetched))
}

/// `add ID`, `remove ID`, `update ID epoch= port=`, `address_tried ID port=`, `versions`,
/// `write_voters`: a change of the voters.
fn change(command: &Command) -> Outcome<Event> {
    let mut args = command.consume_args();
    let ticket = args.lookup_parse("ticket")?.unwrap_or(1);
    let epoch = args.lookup_parse("epoch")?.unwrap_or(0);
    let port = args.lookup_parse("port")?.unwrap_or(1);
    let id = args.next_pos().map(|argument| argument.value.parse()).transpose()?.unwrap_or(0);
    let change = match command.name.as_str() {
        "add" => {
            let ack_when_committed = args.lookup_parse("ack")?.unwrap_or(true);
            VoterChange::Add { voter: voter(id, port), ack_when_committed }
        }
        "remove" => VoterChange::Remove(voter(id, port).key),
        "update" => VoterChange::Update { voter: voter(id, port), epoch },
        "address_tried" => {
            let error = args.lookup_parse("error")?.and_then(ErrorCode::from_code);
            let outcome = error.map_or(Ok(()), Err);
            return Ok(Event::AddressTried { ticket, voter: voter(id, port), outcome });
        }
        "versions" => {
            let max = args.lookup_parse("max")?.unwrap_or(1);
            let error = args.lookup_parse("error")?.and_then(ErrorCode::from_code);
            return Ok(Event::VersionsOf { ticket, versions: error.map_or(Ok((0, max)), Err) });
        }
        _ => {
            let first = args.lookup_parse("first")?;
            let upgrade = args.lookup_parse("upgrade")?.unwrap_or(false);
            return Ok(Event::WriteVoters { ticket, epoch, first, upgrade });
        }
    };
    args.reject_rest()?;
    Ok(Event::ChangeVoters { ticket, change })
}

fn event(command: &Command) -> Outcome<Event> {
    match command.name.as_str() {
        "fetched" => return fetched(command),
        "add" | "remove" | "update" | "address_tried" | "versions" | "write_voters" => {
            return change(command);
        }
        _ => {}
    }
    let mut args = command.consume_args();
    let ticket = args.lookup_parse("ticket")?.unwrap_or(0);
    let epoch = args.lookup_parse("epoch")?.unwrap_or(0);
    let at = |text: Option<String>| position(&text.ok_or("at=offset@epoch")?);
    let event = match command.name.as_str() {
        "start" => Event::Start,
        "tick" => Event::Tick,
        "propose" => {
            let first = args.lookup_parse("first")?;
            let count = args.lookup_parse("count")?.unwrap_or(1);
            Event::Propose { ticket, epoch, first, count }
        }
        "synced" => Event::Synced { end: args.next_pos().ok_or("end")?.parse()? },
        "fetch_failed" => {
            Event::FetchFailed { disconnected: args.lookup_parse("disconnected")?.unwrap_or(false) }
        }
        "voted" => {
            let leader = LeaderAndEpoch {
                leader_id: args.lookup_parse("leader")?,
                epoch: args.lookup_parse("now")?.unwrap_or(epoch),
            };
            let granted: Option<bool> = args.lookup_parse("granted")?;
            let pre_vote = args.lookup_parse("pre")?.unwrap_or(false);
            let voter = args.next_pos().ok_or("voter")?.parse()?;
            let vote = granted.map(|granted| Voted { leader, granted });
            Event::Voted { voter, epoch, pre_vote, vote }
        }
        "leader_named" => {
            Event::LeaderNamed(LeaderAndEpoch { leader_id: args.lookup_parse("leader")?, epoch })
        }
        "unwritten" => Event::Unwritten { end: args.next_pos().ok_or("end")?.parse()? },
        "snapshot_fetched" => {
            let named = args
                .lookup_parse::<String>("voters")?
                .map(|ids| voters(&ids))
                .transpose()?
                .map(Control::Voters);
            let version = named.iter().map(|_| Control::KraftVersion(1)).collect::<Vec<_>>();
            let control = version.into_iter().chain(named).collect();
            Event::SnapshotFetched(at(args.lookup_parse("at")?)?, control)
        }
        "own_addresses_tried" => {
            Event::OwnAddressesTried { is_wrong: args.lookup_parse("wrong")?.ok_or("wrong")? }
        }
        "reported" => Event::Reported,
        "snapshot_written" => Event::SnapshotWritten(at(args.lookup_parse("at")?)?),
        "cleaned" => Event::Cleaned {
            start: args.lookup_parse("start")?.ok_or("start")?,
            oldest: at(args.lookup_parse("at")?)?,
        },
        "resign" => Event::Resign,
        "stop" => Event::Stop,
        other => return Err(format!("unknown command {other}").into()),
    };
    args.reject_rest()?;
    Ok(event)
}

/// Queries of other nodes: the answer, and the effects before it.
fn query(command: &Command, machine: &mut Machine, now: Millis) -> Outcome<(String, Vec<Effect>)> {
    let mut args = command.consume_args();
    let epoch = args.lookup_parse("epoch")?.unwrap_or(0);
    let key = |id: Option<i32>| ReplicaKey::new(id.unwrap_or(-1), Uuid::ZERO);
    if command.name == "fetch" {
        let has_directory = !machine.me().directory_id.is_zero();
        let replica = args
            .lookup_parse("replica")?
            .map(|id| if has_directory { known_key(id) } else { ReplicaKey::new(id, Uuid::ZERO) });
        let at = position(&args.lookup_parse::<String>("at")?.ok_or("at=offset@epoch")?)?;
        args.reject_rest()?;
        let (compared, effects) = machine.fetch(replica, epoch, at, now);
        return Ok((format!("{compared:?}"), effects));
    }
    let leader_id = args.lookup_parse("leader")?.unwrap_or(-1);
    let request = match command.name.as_str() {
        "vote" => {
            let last = args.lookup_parse::<String>("last")?.unwrap_or("0@0".to_owned());
            ElectionRequest::Vote {
                candidate: key(args.lookup_parse("candidate")?),
                epoch,
                last: position(&last)?,
                voter: key(args.lookup_parse("voter")?),
                pre_vote: args.lookup_parse("pre")?.unwrap_or(false),
            }
        }
        "begin_epoch" => {
            let voter = key(args.lookup_parse("voter")?);
            ElectionRequest::BeginEpoch { leader_id, epoch, voter }
        }
        "end_epoch" => {
            let ids: Result<Vec<i32>, _> =
                args.rest_pos().iter().map(|argument| argument.value.parse()).collect();
            let successors = ids?.into_iter().map(|id| key(Some(id))).collect();
            ElectionRequest::EndEpoch { leader_id, epoch, successors }
        }
        other => return Err(format!("unknown command {other}").into()),
    };
    args.reject_rest()?;
    let (answer, effects) = machine.elect(&request, now);
    let answer = match answer.code {
        Some(code) => format!("{code:?}"),
        None if answer.granted => "granted".to_owned(),
        None => "ok".to_owned(),
    };
    Ok((answer, effects))
}

fn outline(machine: &Machine) -> String {
    let role = match machine.role() {
        Role::Leader(leader) => format!("leader, {} waiting", leader.waiting.len()),
        role => match machine.leader().leader_id {
            Some(id) => format!("{} of {id}", role.name()),
            None => role.name().to_owned(),
        },
    };
    let shape = machine.shape();
    let high_watermark =
        machine.high_watermark().map_or("none".to_owned(), |offset| offset.to_string());
    let wake = machine.next_wake().map_or(String::new(), |at| format!(", wakes at {at}"));
    format!(
        "{role} in epoch {}, log {}..{} synced {} high watermark {high_watermark}{wake}\n",
        machine.epoch(),
        shape.start,
        shape.end,
        shape.synced
    )
}

impl goldenscript::Runner for Node {
    fn run(&mut self, command: &Command) -> Outcome<String> {
        let mut output = String::new();
        match command.name.as_str() {
            "node" => self.machine = Some(node(command, self.now)?),
            "at" => self.now = command.consume_args().next_pos().ok_or("time")?.parse()?,
            "voters" => {
                let machine = self.machine.as_ref().ok_or("no node")?;
                let ids: Vec<_> = machine.voters().iter().map(|voter| voter.key.id).collect();
                writeln!(output, "{ids:?} at {:?}", machine.history().voters_at())?;
            }
            "ports" => {
                let voters = self.machine.as_ref().ok_or("no node")?.voters();
                let ports: Vec<_> = voters.iter().map(|voter| voter.endpoints[0].port).collect();
                writeln!(output, "{ports:?}")?;
            }
            "status" => output = outline(self.machine.as_ref().ok_or("no node")?),
            "fetch" | "vote" | "begin_epoch" | "end_epoch" => {
                let machine = self.machine.as_mut().ok_or("no node")?;
                let (answer, effects) = query(command, machine, self.now)?;
                for effect in effects {
                    writeln!(output, "{effect:?}")?;
                }
                writeln!(output, "=> {answer}")?;
            }
            _ => {
                let event = event(command)?;
                for effect in self.machine.as_mut().ok_or("no node")?.step(event, self.now) {
                    writeln!(output, "{effect:?}")?;
                }
            }
        }
        Ok(output)
    }
}

scripts!(
    "scripts", Node::default();
    single_voter serving_fetches observer strangers elections follower leader restarts resignation
    adding removing upgrading joining moving incomplete
);

/// A fetch is the only way to the new leader for a voter that keeps out of elections.
#[test]
fn a_voter_fetches_between_lost_elections_although_its_fetch_timeout_is_short() {
    let settings = Settings { fetch_timeout_ms: 1_000, ..settings(1) };
    let voters = VoterSet::fixed("CONTROLLER", [1, 2, 3].map(|id| (id, "localhost", 9093)));
    let history = History::default().with_fixed(voters);
    let state = ElectionState { epoch: 2, leader_id: Some(2), voted: None };
    let mut machine = Machine::new(settings, history, state, Shape::default(), Random::new(1), 0);
    let mut fetches = 0;
    for _ in 0..40 {
        let now = machine.next_wake().expect("a voter has a deadline");
        match machine.step(Event::Tick, now).as_slice() {
            [Effect::Fetch { .. }] => fetches += 1,
            [Effect::RequestVotes { to, .. }] => {
                for &voter in to {
                    machine.step(Event::Voted { voter, epoch: 2, pre_vote: true, vote: None }, now);
                }
            }
            other => panic!("unexpected effects: {other:?}"),
        }
    }
    assert_eq!(fetches, 20);
}
