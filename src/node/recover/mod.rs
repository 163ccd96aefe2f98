//! `vltava storage recover`: restarts the metadata from any node's copy, after its quorum is lost.
//! It never runs unless a person has ordered it, and deletes nothing that it has not saved.
//!
//! A [`Plan`] is made without writing anything. `survivor` finds the copies, `machine` turns the
//! newest into the first snapshot of the new quorum, `probe` makes sure that the old one is gone,
//! and `replacing` changes the directory. [`order`] leaves all that to the node's next start.
//! `rivals` notices if there are two quorums all the same.
//!
//! The other nodes need no command: they fetch that snapshot, whose lineage shows that it continues their history.

mod machine;
pub mod order;
mod probe;
mod replacing;
pub(crate) mod rivals;
mod survivor;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;

use bytes::Bytes;

use crate::format::{self, InitialVoter};
use crate::parts::Environment;
use machine::Lane;
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::meta_properties::MetaProperties;
use vltava_metadata::Image;
use vltava_metadata::snapshot::{self, Contents, SnapshotId};
use vltava_protocol::error::Error;
use vltava_protocol::types::{NodeId, Uuid, host_port};
use vltava_protocol::wire::records::checksum;
use vltava_raft::copy::MetadataCopy;

pub use replacing::{is_in_use, rejoin};
pub use survivor::{Survivor, newest};

/// The choices of the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The directories with copies of other nodes, of which the newest is used. If it is empty,
    /// this node's own copy is used.
    pub from: Vec<PathBuf>,
    /// Whether this node becomes the only voter of a dynamic quorum.
    pub standalone: bool,
    /// The voters of a dynamic quorum, as for `storage format`.
    pub initial_controllers: Option<String>,
    /// Whether this node's own metadata is replaced even if it has more, or is of another cluster.
    pub replace: bool,
    /// Whether this node only gives up its metadata, to follow the running controllers.
    pub rejoin: bool,
}

/// Fails with a reason for the operator.
fn refuse<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Config(why.into()))
}

/// A recovery that was checked against the disks.
#[derive(Debug)]
pub struct Plan {
    /// The copy from which the metadata goes on.
    source: Survivor,
    /// Whether the node's metadata is only the result of an earlier run of this plan.
    is_repeated: bool,
    /// Whether the node has followed a history that the recovery gives up.
    abandons_history: bool,
    /// The voters of the new quorum, or `None` if the settings name them.
    voters: Option<Vec<InitialVoter>>,
    /// The position of `snapshot` in the metadata log.
    id: SnapshotId,
    /// The first snapshot of the new quorum: `image`, encoded.
    snapshot: Bytes,
    image: Image,
}

impl Plan {
    /// Plans the recovery of the controller with these settings. Asks no other node.
    ///
    /// # Errors
    /// `Config` or `Corrupt` with the reason for a refusal; `Io`.
    pub fn new(files: &dyn Files, config: &Config, request: &Request) -> Result<Self, Error> {
        if !config.is_controller() {
            return refuse(
                "this node is no controller. Run the command on one, and name a copy of this node's metadata with --from",
            );
        }

        // Choose the newest of the surviving copies of the metadata: by default this node's own.
        let own_dir = [config.metadata_log_dir()];
        let from = if request.from.is_empty() { &own_dir } else { &request.from[..] };
        let survivors =
            from.iter().map(|dir| Survivor::read(files, dir)).collect::<Result<Vec<_>, _>>()?;
        let source = newest(&survivors)?.clone();
        // The directories must be this node's, and this cluster's unless `--replace` is given.
        replacing::check_identity(files, config, &source.cluster_id, request.replace)?;

        // Find out what this node loses when its own metadata is replaced. A corrupt copy counts as
        // none.
        let dir = replacing::log_dir(config);
        let own_copy = match MetadataCopy::read(files, &dir) {
            Err(Error::Corrupt(_)) => None,
            read => read?,
        };
        // Whether this same recovery has already run on this node.
        let is_repeated = own_copy.as_ref().is_some_and(|own| own.is_made_from(&source.copy));
        // Whether this node has followed a history that the recovery gives up.
        let mut abandons_history = false;
        if let Some(own_copy) = &own_copy
            && !is_repeated
        {
            let loss = machine::describe_loss(own_copy, &source.copy);
            if let Some(why) = &loss
                && !request.replace
            {
                return refuse(format!("this node's own metadata {why}"));
            }
            abandons_history = loss.is_some() || own_copy.conflict(&source.copy).is_some();
        }

        // If the node's own copy is corrupt, the highest position in the names of its files stands
        // in for it.
        let highest_named = replacing::highest_named(files, &dir)?;

        // Offsets, epochs and ids jump beyond all that the lost quorum may have handed out. The
        // lane is the range in which they land, so that two separate recoveries do not collide.
        let voters = choose_voters(files, config, request)?;
        let lane = choose_lane(config, voters.as_deref(), &source.copy);
        let image =
            machine::recovered_image(&source.copy, own_copy.as_ref(), highest_named, &lane)?;

        let listener = config.controller_listener_name();
        // Nothing here depends on the clock: controllers that recover from one copy must write the same bytes.
        let time = image.provenance.timestamp;
        let contents = Contents {
            last_contained_log_timestamp: time,
            // Version 1 is a dynamic quorum, whose voters are in the log (KIP-853).
            kraft_version: if voters.is_some() { 1 } else { 0 },
            voters: voters.as_ref().map(|voters| format::voters::record(voters, &listener)),
        };
        let snapshot = snapshot::encode(&image, &contents, time)?;
        let id = SnapshotId::from_provenance(image.provenance);
        Ok(Self { source, is_repeated, abandons_history, voters, id, snapshot, image })
    }

    /// Changes the stopped node's directories, and returns where its former metadata is saved, if it had any.
    ///
    /// # Errors
    /// `Config` if the node runs; `Io`, after which the recovery can be planned and run again.
    pub fn execute(&self, files: &dyn Files, config: &Config) -> Result<Option<PathBuf>, Error> {
        let _lock = replacing::lock(files, config)?;
        let dir = replacing::log_dir(config);
        let saved = if self.is_repeated { None } else { replacing::save(files, config)? };
        if self.abandons_history {
            replacing::mark_logs(files, config)?;
        }

        let written = self.source.copy.continue_in(files, &dir, self.id, &self.snapshot)?;
        replacing::clear(files, &dir, &written)?;

        // An empty disk is formatted last: before that no node starts on it, and begins a history of its own.
        let own_voter = self.voters.iter().flatten().find(|voter| voter.id == config.node_id());
        let directory_id = own_voter.map(|voter| voter.directory_id);
        replacing::name_cluster(files, config, &self.source.cluster_id, directory_id)?;
        Ok(saved)
    }

    /// The plan as a text for the operator.
    fn describe(&self, config: &Config) -> String {
        let name = |id, host: &str, port| format!("{id}@{}", host_port(host, port));
        // The voters are either in the settings or in the plan, so one of these lists is empty.
        let fixed = config
            .controller_quorum_voters()
            .iter()
            .map(|voter| name(voter.id, &voter.host, voter.port));
        let dynamic =
            self.voters.iter().flatten().map(|voter| name(voter.id, &voter.host, voter.port));
        let voters: Vec<_> = fixed.chain(dynamic).collect();

        let advice = match voters.len() {
            1 => {
                "Recover no other controller: further ones join this one.\n\
                 Start it before any old controller: a majority of those would form their own quorum."
            }
            _ => "Recover each of them from the same copy, before any is started.",
        };
        format!(
            "Recover from {}\nThe voters will be {}. {advice}\n\
             The metadata goes on at epoch {} and offset {}, and producer ids at {}.\n\
             All partitions elect their leaders anew, with higher epochs.\n\
             Deletions are paused until you remove the setting deletions.paused.\n",
            self.source,
            voters.join(", "),
            self.id.epoch,
            self.id.offset,
            self.image.next_producer_id
        )
    }
}

/// Chooses the lane of the recovery.
///
/// A single voter takes a random one of its own. Several voters must arrive at the same lane, so
/// theirs depends only on the voters and on the end of `source`.
fn choose_lane(config: &Config, voters: Option<&[InitialVoter]>, source: &MetadataCopy) -> Lane {
    // A dynamic quorum has only directories, and a fixed one only ids.
    let directories =
        BTreeSet::from_iter(voters.into_iter().flatten().map(|voter| voter.directory_id));
    let ids = BTreeSet::from_iter(config.controller_quorum_voters().iter().map(|voter| voter.id));
    if ids.len() + directories.len() == 1 {
        return Lane::for_single_voter(
            config.node_id(),
            checksum(Uuid::random().as_bytes()),
            directories,
        );
    }

    let SnapshotId { epoch, offset } = source.end;
    let shared = checksum(format!("{ids:?} {directories:?} {epoch} {offset}").as_bytes());
    Lane::for_several_voters(shared, directories)
}

/// Returns a warning about the partitions that will be offline while the brokers `absent` are down,
/// or `None` if there are no such partitions.
fn outage_warning(image: &Image, absent: &[NodeId]) -> Option<String> {
    const NAMED_MAX: usize = 10;
    let offline = machine::offline_partitions(image, absent);
    if offline.is_empty() {
        return None;
    }

    let mut names = Vec::from_iter(offline.iter().take(NAMED_MAX).map(ToString::to_string));
    if offline.len() > NAMED_MAX {
        names.push(format!("and {} more", offline.len() - NAMED_MAX));
    }
    let brokers = Vec::from_iter(absent.iter().map(|id| format!("broker {id}"))).join(", ");
    Some(format!(
        "Warning: {brokers} cannot be reached. Until you start each, or hold an unclean election, these partitions will be \
         offline, even if they take records now: {}.\n",
        names.join(", ")
    ))
}

/// Returns the voters of the new quorum as `request` names them, or `None` if the settings do.
///
/// This node must be one of them. If its metadata directory has an id, it keeps that id as a voter:
/// the random id of `--standalone` is replaced by it, and `--initial-controllers` must name it.
fn choose_voters(
    files: &dyn Files,
    config: &Config,
    request: &Request,
) -> Result<Option<Vec<InitialVoter>>, Error> {
    let is_dynamic = config.controller_quorum_voters().is_empty();
    // A dynamic quorum needs exactly one of the two options, and a static one neither.
    let voters = match (is_dynamic, request.standalone, &request.initial_controllers) {
        (false, false, None) => return Ok(None),
        (false, ..) => {
            return refuse(
                "controller.quorum.voters names the voters: leave out --standalone and --initial-controllers",
            );
        }
        (true, true, None) => format::standalone(config),
        (true, false, Some(text)) => format::parse_voters(text),
        (true, ..) => {
            return refuse(
                "name the new voters: either --standalone, on one controller only, or --initial-controllers on each of them",
            );
        }
    };
    let mut voters = voters.map_err(replacing::to_error)?;

    let Some(own_voter) = voters.iter_mut().find(|voter| voter.id == config.node_id()) else {
        return refuse("--initial-controllers does not name this node");
    };
    let stored = MetaProperties::read(files, &config.metadata_log_dir())?;
    match stored.and_then(|stored| stored.directory_id).filter(|id| *id != Uuid::ZERO) {
        Some(id) if request.standalone => own_voter.directory_id = id,
        Some(id) if id != own_voter.directory_id => {
            return refuse(format!(
                "--initial-controllers must name this node with its directory's id, {id}"
            ));
        }
        _ => {}
    }
    Ok(Some(voters))
}

/// A request that has passed all checks, also those over the network.
#[derive(Debug)]
pub struct Checked {
    /// The plan for the operator.
    pub text: String,
    cluster_id: String,
    /// None if the node only rejoins.
    plan: Option<Plan>,
}

impl Checked {
    /// Checks a request against the disks and the running nodes, and changes nothing.
    ///
    /// # Errors
    /// As for [`Plan::new`], and `Config` if the answers of the controllers forbid it.
    pub async fn new(
        config: &Config,
        environment: &Environment,
        request: &Request,
    ) -> Result<Self, Error> {
        let files = &*environment.files;
        // With `--rejoin`, a quorum exists elsewhere. The node only drops its own metadata, to
        // fetch that quorum's, and needs no plan.
        if request.rejoin {
            let (cluster_id, warning) = probe::find_leader(config, environment).await?;
            replacing::check_identity(files, config, &cluster_id, request.replace)?;
            let text = format!(
                "This node gives up its metadata, and fetches that of the cluster {cluster_id}.\nLogs of partitions that the cluster does not know are kept as strays.\nThe others are compared with their leaders', and records that differ are set aside.\n{warning}"
            );
            return Ok(Self { text, cluster_id, plan: None });
        }

        // Otherwise plan a new quorum, make sure that the old one is gone, and warn of absent
        // nodes.
        let plan = Plan::new(files, config, request)?;
        let silent = probe::check_gone(config, environment, &plan.source).await?;
        let mut text = plan.describe(config);
        let absent = probe::absent_brokers(config, environment, &plan).await?;
        text.extend(outage_warning(&plan.image, &absent));
        if !silent.is_empty() {
            // Writing to a string cannot fail.
            let _ = writeln!(
                text,
                "No answer from {}: make sure that they are down, not only cut off.",
                silent.join(", ")
            );
        }
        Ok(Self { text, cluster_id: plan.source.cluster_id.clone(), plan: Some(plan) })
    }

    /// Carries the request out, as [`Plan::execute`] or [`rejoin`].
    pub fn execute(
        &self,
        config: &Config,
        environment: &Environment,
    ) -> Result<Option<PathBuf>, Error> {
        let files = &*environment.files;
        match &self.plan {
            Some(plan) => plan.execute(files, config),
            None => rejoin(files, config, &self.cluster_id),
        }
    }
}
