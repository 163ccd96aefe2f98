//! Assigns the replicas of new partitions: distributes them over racks and brokers, and leaders evenly, as Kafka's
//! `StripedReplicaPlacer` does. The load of a broker plays no part.
//!
//! The algorithm goes through the racks in turn, and through the brokers of each rack. The first replica of a
//! partition, its leader, is always on an unfenced broker. Further replicas prefer racks without one, and use fenced
//! brokers only when a rack has no other left. Each partition starts one rack and one broker later than the last. When
//! every unfenced broker has led once, all lists are shuffled, so that brokers do not always have the same neighbours.
//!
//! If the topic has chosen racks (`leader_racks`), all leaders come from one rack, whose brokers take turns.

use std::collections::BTreeMap;

use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::random::Random;
use vltava_protocol::types::NodeId;

/// A broker that may get replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsableBroker {
    pub id: NodeId,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker is fenced. A fenced broker may follow, but not lead.
    pub fenced: bool,
}

/// Chooses the replicas of `partitions` new partitions, leader first.
///
/// Errors with `INVALID_REPLICATION_FACTOR` when `replication_factor` is below 1 or above the number of brokers, or
/// when all brokers are fenced.
pub fn place(
    brokers: &[UsableBroker],
    partitions: usize,
    replication_factor: i16,
    random: &mut Random,
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let leader_rack = None;
    place_with_leaders_in(leader_rack, brokers, partitions, replication_factor, random)
}

/// As [`place`], but with all leaders in `leader_rack`, if that has an unfenced broker.
pub fn place_with_leaders_in(
    leader_rack: Option<&str>,
    brokers: &[UsableBroker],
    partitions: usize,
    replication_factor: i16,
    random: &mut Random,
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let factor = checked_factor(brokers, replication_factor)?;
    let mut racks = Racks::new(brokers, leader_rack, random);
    Ok((0..partitions).map(|_| racks.place(factor, random)).collect())
}

/// Checks that `brokers` can take `replication_factor` replicas, and returns that number.
fn checked_factor(brokers: &[UsableBroker], replication_factor: i16) -> Result<usize, ApiError> {
    let refuse = |why: String| Err(ApiError::new(ErrorCode::InvalidReplicationFactor, why));
    let factor = match usize::try_from(replication_factor) {
        Ok(factor) if factor > 0 => factor,
        _ => {
            return refuse(format!("The replication factor {replication_factor} is below 1."));
        }
    };
    if brokers.iter().all(|broker| broker.fenced) {
        return refuse(
            "All brokers are currently fenced, or have all their log directories cordoned."
                .to_owned(),
        );
    }
    if factor > brokers.len() {
        return refuse(format!(
            "The target replication factor of {factor} cannot be reached because only {} broker(s) are registered or \
             some brokers have all their log directories cordoned.",
            brokers.len()
        ));
    }
    Ok(factor)
}

/// The fenced or the unfenced brokers of one rack, used round-robin. Each round starts one broker later.
#[derive(Default)]
struct Ring {
    /// The ring's brokers, ordered by id until they are shuffled.
    brokers: Vec<NodeId>,
    /// The index of the broker with which the current pass begins.
    offset: usize,
    /// The number of brokers used in the current pass over the ring.
    taken: usize,
    /// The round of the current pass: see [`Racks::round`].
    round: usize,
}

impl Ring {
    /// Sorts the brokers, and picks the first one at random.
    fn prepare(&mut self, random: &mut Random) {
        self.brokers.sort_unstable();
        if !self.brokers.is_empty() {
            self.offset = random.below(self.brokers.len());
        }
    }

    /// The next broker not yet used in the current pass over the ring.
    fn next(&mut self, round: usize) -> Option<NodeId> {
        let count = self.brokers.len();
        if count == 0 {
            return None;
        }
        if self.round != round {
            self.round = round;
            self.taken = 0;
            self.offset = (self.offset + 1) % count;
        }
        if self.taken >= count {
            return None;
        }
        self.taken += 1;
        self.brokers.get((self.offset + self.taken - 1) % count).copied()
    }
}

/// The brokers of one rack.
#[derive(Default)]
struct Rack {
    fenced: Ring,
    unfenced: Ring,
    /// Whether this rack gets all leaders.
    is_chosen: bool,
}

impl Rack {
    /// The next broker not yet used in this round, an unfenced one if possible.
    fn next(&mut self, round: usize) -> Option<NodeId> {
        self.unfenced.next(round).or_else(|| self.fenced.next(round))
    }
}

/// All racks, and how far the placement has got.
struct Racks {
    racks: Vec<Rack>,
    /// The number of unfenced brokers.
    unfenced: usize,
    /// Counts the partitions: each is placed in a round of its own.
    round: usize,
    /// The number of partitions placed since the last shuffle.
    since_shuffle: usize,
    /// The index of the rack with which the next round begins.
    offset: usize,
}

impl Racks {
    fn new(brokers: &[UsableBroker], leader_rack: Option<&str>, random: &mut Random) -> Self {
        let mut by_name: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        for broker in brokers {
            let rack = by_name.entry(broker.rack.as_deref()).or_default();
            let ring = if broker.fenced { &mut rack.fenced } else { &mut rack.unfenced };
            ring.brokers.push(broker.id);
            rack.is_chosen = leader_rack.is_some() && broker.rack.as_deref() == leader_rack;
        }

        let mut racks: Vec<Rack> = by_name.into_values().collect();
        for rack in &mut racks {
            rack.fenced.prepare(random);
            rack.unfenced.prepare(random);
        }
        let offset = if racks.is_empty() { 0 } else { random.below(racks.len()) };
        let unfenced = brokers.iter().filter(|broker| !broker.fenced).count();
        Self { racks, unfenced, round: 1, since_shuffle: 0, offset }
    }

    /// Chooses the `factor` replicas of the next partition, the leader first. The caller has
    /// checked that there are enough brokers, and that one is unfenced.
    ///
    /// Each partition is placed in a *round* of its own, in which `next` returns each broker at
    /// most once. `self.offset` is the index of the rack with which the round begins.
    fn place(&mut self, factor: usize, random: &mut Random) -> Vec<NodeId> {
        // Shuffle each time that every unfenced broker has led once.
        if self.since_shuffle == self.unfenced && self.unfenced > 1 {
            self.shuffle(random);
            self.since_shuffle = 0;
        }

        // The leader is from the first rack that has an unfenced broker: the chosen rack, or else
        // one in this round's order.
        let rack_count = self.racks.len();
        self.offset %= rack_count;
        let chosen = self.racks.iter().position(|rack| rack.is_chosen);
        let in_turn = (0..rack_count).map(|step| (self.offset + step) % rack_count);
        let (leader_rack, leader) = chosen
            .into_iter()
            .chain(in_turn)
            .find_map(|index| Some((index, self.racks.get_mut(index)?.unfenced.next(self.round)?)))
            .expect("each round sees every unfenced broker, and there is one");

        // The followers come from the racks in turn, one from each in a pass.
        let mut replicas = vec![leader];
        let mut rack_to_skip = Some(leader_rack);
        let mut index = self.offset;
        while replicas.len() < factor {
            // The first pass over the racks skips the leader's rack, which has a replica already.
            if rack_to_skip == Some(index) {
                rack_to_skip = None;
            } else if let Some(broker) =
                self.racks.get_mut(index).and_then(|rack| rack.next(self.round))
            {
                replicas.push(broker);
            }
            index = (index + 1) % rack_count;
        }

        self.round += 1;
        self.since_shuffle += 1;
        self.offset += 1;
        replicas
    }

    fn shuffle(&mut self, random: &mut Random) {
        random.shuffle(&mut self.racks);
        for rack in &mut self.racks {
            random.shuffle(&mut rack.fenced.brokers);
            // The brokers that get all leaders keep their turns, so that they lead equally often.
            if !rack.is_chosen {
                random.shuffle(&mut rack.unfenced.brokers);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn brokers(list: &[(NodeId, Option<&str>, bool)]) -> Vec<UsableBroker> {
        list.iter()
            .map(|&(id, rack, fenced)| UsableBroker { id, rack: rack.map(str::to_owned), fenced })
            .collect()
    }

    #[test]
    fn replicas_differ_and_leaders_are_even() {
        let cluster: Vec<_> = (0..6)
            .map(|id| (id, [Some("a"), Some("b"), Some("c")][id as usize % 3], false))
            .collect();
        let cluster = brokers(&cluster);
        for seed in 0..50 {
            let placed =
                place(&cluster, 60, 3, &mut Random::new(seed)).expect("six brokers are enough");
            let mut leads = [0; 6];
            for replicas in &placed {
                assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), 3, "{replicas:?}");
                let racks: BTreeSet<_> = replicas.iter().map(|id| id % 3).collect();
                assert_eq!(racks.len(), 3, "one replica a rack: {replicas:?}");
                leads[replicas[0] as usize] += 1;
            }
            assert!(leads.iter().all(|&count| (8..=12).contains(&count)), "{leads:?}");
        }
    }

    #[test]
    fn the_brokers_of_a_chosen_rack_take_turns_as_leaders() {
        let racks = ["a", "b", "c", "a", "b", "c", "a"];
        let cluster: Vec<_> = (0..).zip(racks).map(|(id, rack)| (id, Some(rack), false)).collect();
        let cluster = brokers(&cluster);
        for seed in 0..50 {
            let factor = 1 + seed % 3;
            let random = &mut Random::new(seed);
            let placed = place_with_leaders_in(Some("a"), &cluster, 60, factor as i16, random);
            let mut leads = [0; 7];
            for replicas in placed.expect("seven brokers are enough") {
                let used: BTreeSet<_> = replicas.iter().map(|id| racks[*id as usize]).collect();
                assert_eq!(used.len() as u64, factor, "one replica a rack: {replicas:?}");
                leads[replicas[0] as usize] += 1;
            }
            assert_eq!(leads, [20, 0, 0, 20, 0, 0, 20], "seed {seed}");
        }
    }

    #[test]
    fn fenced_brokers_never_lead() {
        let cluster = brokers(&[(1, None, true), (2, None, false), (3, Some("x"), true)]);
        for seed in 0..50 {
            for replicas in
                place(&cluster, 10, 3, &mut Random::new(seed)).expect("three brokers are enough")
            {
                assert_eq!(replicas[0], 2);
                assert_eq!(replicas.len(), 3);
            }
        }
    }

    #[test]
    fn impossible_factors_are_refused() {
        let text = |cluster: &[UsableBroker], factor| {
            place(cluster, 1, factor, &mut Random::new(1))
                .expect_err("must be refused")
                .text()
                .to_owned()
        };
        let one = brokers(&[(1, None, false)]);
        assert_eq!(text(&one, 0), "The replication factor 0 is below 1.");
        assert!(text(&one, 2).starts_with(
            "The target replication factor of 2 cannot be reached because only 1 broker"
        ));
        assert!(
            text(&brokers(&[(1, None, true)]), 1).starts_with("All brokers are currently fenced")
        );
        assert!(text(&[], 1).starts_with("All brokers are currently fenced"));
    }
}
