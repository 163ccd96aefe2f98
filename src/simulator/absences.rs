//! Days on which replicas come to differ unless the brokers prevent it: absences and moves that outlast
//! `delete.retention.ms`, restarts with five batches under way, and damaged checkpoints. Also the check that the
//! brokers' own comparison of replicas raises no alarm.

use std::path::Path;
use std::time::Duration;

use crate::clients::{Client, LEDGER, mover, repeater, topics};
use crate::counts::Event;
use crate::home::{DISKS, NODES};
use crate::world::World;
use vltava_client::admin::partitions;
use vltava_log::checkpoint::{CLEANER_OFFSETS, HIGH_WATERMARKS, RECOVERY_POINTS};
use vltava_log::files::{Durability, replace};
use vltava_metadata::configs::ResourceType;
use vltava_protocol::comparison::{Answer, Difference, Kind, Question, Subject};
use vltava_protocol::types::{NodeId, TopicPartition};

/// Long enough for a tombstone of the compacted topic to be found by one compaction, and removed by another.
const LONG: Duration = Duration::from_secs(25);
/// How long a change of the cluster may take while there are no faults.
const CHANGE_MAX: Duration = Duration::from_secs(60);

impl World {
    /// A node is away for long. Sometimes the others restart meanwhile, or it returns with the disks that it had before
    /// a long time in sync: then no leader knows what it has missed.
    pub(super) async fn stay_away(&mut self) {
        let Some(node) = self.choose_for_power_failure().await else { return };
        self.event_log.count(Event::LongAbsence, 1);
        let way = self.random.below(3);
        self.stop_node(node).await;
        let old = self.homes[node].files().after_kill();
        if way == 0 {
            self.start(node);
        }
        self.pass(LONG).await;
        if way == 0 && self.is_whole() && self.may_lose(node) && !self.homes[node].is_sole_keeper()
        {
            self.event_log.note(format!("node {} gets its old logs back", self.homes[node].id));
            self.mark_losing_records(node);
            self.homes[node].put_back_logs(&self.network, &old);
        } else if way == 1 {
            for other in (0..self.homes.len()).filter(|other| *other != node) {
                self.stop_node(other).await;
                self.start(other);
            }
        }
        self.homes[node].is_audit_due = true;
        self.gather().await;
    }

    /// A replica of the compacted topic is copied slowly, to a broker or another disk. Its leader may change.
    pub(super) async fn move_slowly(&mut self) {
        // The healer would choose other brokers for the topic.
        if self.site.features.racks || !self.gather().await || self.node_with_damage.is_some() {
            return;
        }
        self.event_log.count(Event::SlowMove, 1);
        let place = TopicPartition::new(LEDGER, 0);
        let node = self.random.below(NODES as usize);
        let id = self.homes[node].id;
        let mut client = Client::aside("slow mover", &self.shared);
        let between_disks = self.site.features.directories && self.random.below(2) == 0;
        self.event_log.note(format!("node {id} copies {place} slowly"));
        throttle(&mut client, "20").await;
        if between_disks {
            let disk = *self.random.one(&DISKS);
            mover::ask(self.shared.clone(), id, disk, vec![place]).await;
        } else {
            let all = Vec::from_iter(1..=NODES);
            self.reassign(&mut client, all.iter().copied().filter(|it| *it != id).collect()).await;
            self.reassign(&mut client, all).await;
        }
        self.pass(LONG).await;
        if self.random.below(2) == 0 {
            let restarted = self.random.below(NODES as usize);
            self.stop_node(restarted).await;
            self.start(restarted);
        }
        throttle(&mut client, "500000").await;
        self.homes[node].is_audit_due = true;
        self.gather().await;
    }

    /// Has the compacted topic move to `replicas`, and waits until the metadata has exactly these.
    async fn reassign(&mut self, client: &mut Client, replicas: Vec<NodeId>) {
        let place = TopicPartition::new(LEDGER, 0);
        let end = tokio::time::Instant::now() + CHANGE_MAX;
        while tokio::time::Instant::now() < end {
            let moves = vec![(&place, Some(replicas.clone()))];
            // The metadata shows whether it has worked.
            let _ = partitions::reassign(&mut client.cluster, moves, true, 5_000).await;
            self.pass(Duration::from_secs(1)).await;
            let mut images =
                self.homes.iter().filter_map(|it| it.node.as_ref()).map(|it| it.image());
            if images.all(|it| {
                it.topics.partition(LEDGER, 0).is_some_and(|it| it.replicas.len() == replicas.len())
            }) {
                return;
            }
        }
    }

    /// All brokers restart, by a stop or a kill, before a producer has the answers for five batches.
    pub(super) async fn restart_with_batches_under_way(&mut self) {
        if !self.gather().await {
            return;
        }
        let mut client = Client::aside("repeater", &self.shared);
        let Some(sent) = repeater::send(&mut client).await else { return };
        self.event_log.count(Event::RepeatedBatches, 1);
        for node in 0..self.homes.len() {
            if self.random.below(4) == 0 && self.may_die(node) {
                self.kill_node(node)
            } else {
                self.stop_node(node).await
            }
        }
        if self.gather().await {
            repeater::deliver(&mut client, &sent).await;
        }
    }

    /// A node is killed, and comes back with checkpoints that are empty or have other bytes. No record is harmed.
    pub(super) fn damage_checkpoints(&mut self) {
        let Some(node) = self.one(true).filter(|node| self.may_die(*node)) else { return };
        self.kill_node(node);
        self.event_log.count(Event::DamagedCheckpoint, 1);
        for name in [RECOVERY_POINTS, CLEANER_OFFSETS, HIGH_WATERMARKS] {
            if self.random.below(3) > 0 {
                let disk = self.random.one(self.site.disks());
                let bytes = *self.random.one(&["", "0\n7\nt"]);
                self.event_log.note(format!("{disk}/{name} is damaged"));
                let files = self.homes[node].files();
                let path = Path::new(disk).join(name);
                // The disk may be dead.
                let _ = replace(files, &path, bytes.as_bytes(), Durability::All);
            }
        }
    }

    /// Checks that no broker has found a difference between replicas, and that only a damaged one reports damage.
    pub(super) fn check_alarms(&mut self) {
        for home in &self.homes {
            let Some(node) = &home.node else { continue };
            for found in node.comparer().findings() {
                self.judge_difference(&found.name, &found.difference);
            }
            let damaged = node.replicas().all().into_iter().find(|it| it.has_damage());
            if let Some(replica) = damaged
                && !home.has_rotted
                && !home.has_bad_disk
            {
                self.event_log.find(format!("node {} takes {} for damaged", home.id, replica.name));
            }
        }
    }

    fn judge_difference(&self, place: &TopicPartition, difference: &Difference) {
        let has_rotted = |id: &NodeId| self.homes.iter().any(|it| it.id == *id && it.has_rotted);
        if difference.kind != Kind::Damage || !difference.groups[0].iter().all(has_rotted) {
            self.event_log.find(format!("the replicas of {place} differ: {difference}"));
        }
    }

    /// Has the leader of each partition compare its replicas, those of the coordinators too.
    pub(super) async fn compare_replicas(&self) {
        for node in self.homes.iter().filter_map(|home| home.node.as_ref()) {
            let mut led = node.replicas().all();
            led.retain(|replica| replica.leads() && !replica.is_alone());
            led.sort_unstable_by_key(|replica| replica.id);
            for replica in led {
                let topic_id = replica.id.topic_id;
                let partition = replica.id.partition;
                let question = Question { topic_id, partition, subject: Subject::Verdict };
                let mut answer = Answer::Pending;
                while answer == Answer::Pending {
                    answer = node.comparer().answer(question).await;
                }
                match answer {
                    Answer::Different(difference) => {
                        self.judge_difference(&replica.name, &difference)
                    }
                    Answer::Equal(_) => self.event_log.count(Event::EqualReplicas, 1),
                    _ => self.event_log.count(Event::UncomparedReplicas, 1),
                }
            }
        }
    }
}

/// Limits the copies of the compacted topic to this many bytes a second.
async fn throttle(client: &mut Client, rate: &str) {
    let replicas = [("follower.replication.throttled.replicas", "*")];
    topics::set(client, ResourceType::TOPIC, LEDGER, &replicas).await;
    let keys =
        ["follower.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second"];
    topics::set(client, ResourceType::BROKER, "", &keys.map(|key| (key, rate))).await;
}
