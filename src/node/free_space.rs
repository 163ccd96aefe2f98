//! Stops the producers of this broker while any volume of the cluster has too little free space, as Strimzi's quota
//! plug-in does. Any volume counts, because records for this broker are replicated to the others.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use vltava_broker::lifecycle::State;
use vltava_config::strimzi::FreeSpace;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_quotas::Quotas;
use vltava_replicas::coordinator_runtime::peers::Peers;

/// How long producers stay stopped while a broker that may have a full volume does not answer.
const UNKNOWN_MAX: Duration = Duration::from_secs(300);

/// The periodic check of all volumes.
#[derive(Clone)]
pub(crate) struct Check {
    pub(crate) peers: Arc<Peers>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) standing: watch::Receiver<(State, i64)>,
    /// The free space at which a volume counts as full.
    pub(crate) least: FreeSpace,
    pub(crate) interval: Duration,
}

/// The result of one check of all volumes.
enum Volumes {
    /// This directory of this broker has too little free space.
    Low(NodeId, String),
    Enough,
    /// None is known to be low, but a broker has not answered.
    Unknown,
}

impl Check {
    /// Checks the volumes at intervals, once the broker runs, and stops or releases its producers.
    pub(crate) async fn run(mut self) {
        // Wait until the broker's state is `Running`. That cannot fail while the node exists,
        // because the node owns the channel's sender.
        let _ = self.standing.wait_for(|(state, _)| *state == State::Running).await;
        let mut last_low = Instant::now();

        loop {
            match self.check_volumes().await {
                Volumes::Low(broker, log_dir) => {
                    last_low = Instant::now();
                    let were_stopped = self.quotas.stop_producers(true);
                    if !were_stopped {
                        let limit = match self.least {
                            FreeSpace::Bytes(bytes) => format!("{bytes} bytes"),
                            FreeSpace::Ratio(ratio) => format!("{ratio} of the volume"),
                        };
                        tracing::warn!(
                            broker,
                            log_dir,
                            limit,
                            "producers are stopped: a volume has too little free space"
                        );
                    }
                }
                // A broker does not answer, and its volume may be the one that was low. So stopped
                // producers stay stopped for a while.
                Volumes::Unknown if last_low.elapsed() < UNKNOWN_MAX => {}
                Volumes::Enough | Volumes::Unknown => {
                    let were_stopped = self.quotas.stop_producers(false);
                    if were_stopped {
                        tracing::info!("producers may write again");
                    }
                }
            }
            sleep(self.interval).await;
        }
    }

    /// Asks each live broker for the space of its log directories, until one is low.
    async fn check_volumes(&self) -> Volumes {
        // With an empty list of topics, the answer has only the directories, and no partitions.
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
        let image = self.peers.image.load_full();
        let brokers: Vec<NodeId> = image.cluster.alive_brokers().map(|broker| broker.id).collect();

        let mut volumes = Volumes::Enough;
        for broker in brokers {
            let answer = self.peers.ask(broker, &request).await;
            let Some(answer) = answer.ok().filter(|answer| answer.error_code == 0) else {
                tracing::warn!(broker, "cannot learn the free space of a broker's volumes");
                volumes = Volumes::Unknown;
                continue;
            };

            for dir in answer.results {
                // An offline directory has no sizes.
                if let Ok(free) = dir.usable_bytes.try_into()
                    && let Ok(total) = dir.total_bytes.try_into()
                    && self.least.is_reached(free, total)
                {
                    return Volumes::Low(broker, dir.log_dir);
                }
            }
        }
        volumes
    }
}
