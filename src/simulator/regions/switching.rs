//! Planned switches under producers that never restart. Two operators give commands at once, and end them at any
//! point, while nodes and the link fail.
//!
//! # Invariants
//!
//! * The topic never takes writes in both clusters.
//! * Without faults, one command finishes a switch or takes it back, wherever the others have left it.
//! * In the end both clusters have each acknowledged record once, and no aborted one.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::orders::{LINK, Order};
use super::{Regions, TOPIC};
use crate::counts::Event;
use crate::world::World;
use vltava_metadata::{mirrors, switches};
use vltava_operations::switch::{self, Switcher};
use vltava_protocol::mirrors::switch::{Stage, Terms};
use vltava_runtime::task;

/// The `--timeout` of each command.
const PATIENCE: Duration = Duration::from_secs(20);
/// The interval between two looks for the stage at which the next mishap is aimed.
const AIM: Duration = Duration::from_millis(5);

impl Regions {
    /// Carries out a whole run.
    pub(crate) async fn live_through_switches(mut self) -> Option<()> {
        self.reach("healthy clusters", None, 0, Self::is_whole).await?;
        self.reach("a topic and links", Some(Order::SetUp), 0, Self::is_set_up).await?;
        self.reach("the start of the mirror", Some(Order::Start), 0, Self::is_aligned).await?;
        self.event_log.count(Event::MirrorStart, 1);
        self.start_writers().await?;
        let clients = self.source.shared.clone();
        for serial in 1..=2 {
            let commands = self.disturb(serial).await?;
            self.conclude(serial).await?;
            commands.iter().for_each(JoinHandle::abort);
            let before = clients.progress.borrow().clone();
            let go_on = |_: &Self| {
                super::writers::NAMES
                    .iter()
                    .all(|name| clients.progress.borrow()[name] > before[name])
            };
            self.reach("producers that go on", None, 0, go_on).await?;
        }
        clients.is_over.set(true);
        self.end_writers().await?;
        self.reach("the same ends on all replicas", None, 0, Self::is_fully_caught_up).await?;
        self.compare_bytes();
        self.heal();
        self.read_back(&self.source).await?;
        self.read_back(&self.destination).await
    }

    /// Starts a command, which is killed after `life`.
    fn command(&self, serial: i64, cancels: bool, life: Duration) -> JoinHandle<()> {
        let [mut source, mut destination] =
            [&self.source, &self.destination].map(|it| it.shared.tool(Duration::from_secs(3)));
        let event_log = self.event_log.clone();
        let topics = vec![TOPIC.to_owned()];
        let terms =
            Terms { topics: switch::checksum_of(&topics), moves_clients: true, ..Terms::default() };
        let order = switch::Order {
            serial,
            link: LINK.to_owned(),
            reverse_link: LINK.to_owned(),
            topics,
            terms,
        };
        event_log.note(format!(
            "an operator {} switch {serial}",
            if cancels { "cancels" } else { "runs" }
        ));
        task::spawn(async move {
            let tell = |line: &str| event_log.note(format!("the command: {line}"));
            let mut switcher = Switcher::new(&mut source, &mut destination, &tell);
            if cancels {
                tell(&format!("{:?}", timeout(life, Box::pin(switcher.cancel(serial))).await))
            } else {
                tell(&format!(
                    "{:?}",
                    timeout(life, Box::pin(switcher.run(&order, PATIENCE))).await
                ))
            }
        })
    }

    /// Begins a switch, and aims faults, kills and a second operator at its steps. Returns the commands.
    async fn disturb(&mut self, serial: i64) -> Option<Vec<JoinHandle<()>>> {
        let mut commands = vec![self.command(serial, false, 10 * PATIENCE)];
        for _ in 0..4 {
            for _ in 0..=self.random.below(2) {
                self.await_step(serial).await?;
            }
            sleep(AIM * self.random.below(4) as u32).await;
            self.event_log
                .count(Event::DisturbedSwitch, usize::from(self.outcome(serial).is_none()));
            let life = *self.random.one(&[20, 100, 500, 60_000]);
            match self.random.below(6) {
                0 => commands.drain(..).for_each(|command| command.abort()),
                1 => commands.push(self.command(serial, true, Duration::from_millis(life))),
                2 => commands.push(self.command(serial, false, Duration::from_millis(life))),
                _ => self.fault().await?,
            }
        }
        Some(commands)
    }

    /// Waits a little for the next change of either cluster's state.
    async fn await_step(&mut self, serial: i64) -> Option<()> {
        let state = |it: &Self| {
            [&it.source, &it.destination]
                .map(|world| (it.stage(world, serial), it.takes_writes(world)))
        };
        let before = state(self);
        for _ in 0..400 {
            if state(self) != before || self.outcome(serial).is_some() {
                break;
            }
            sleep(AIM).await;
            self.note_images();
        }
        self.look()
    }

    /// Ends the faults, and has one operator finish the switch or take it back.
    async fn conclude(&mut self, serial: i64) -> Option<()> {
        self.heal();
        self.reach("healthy clusters", None, 0, Self::is_whole).await?;
        let cancels = self.random.below(4) == 0;
        for cancels in cancels.then_some(true).into_iter().chain([false]) {
            let command = self.command(serial, cancels, 10 * PATIENCE);
            self.reach("the end of the command", None, 0, |_| command.is_finished()).await?;
        }
        self.reach("a switch that is finished or taken back", None, 0, |it| {
            it.outcome(serial).is_some()
        })
        .await?;
        if self.outcome(serial) == Some(true) {
            self.event_log.count(Event::Switch, 1);
            std::mem::swap(&mut self.source, &mut self.destination);
        } else {
            self.event_log.count(Event::SwitchTakenBack, 1);
        }
        self.reach("a mirror that runs", None, 0, Self::is_aligned).await
    }

    fn stage(&self, world: &World, serial: i64) -> Option<Stage> {
        Some(switches::all(self.image(world)?).find(|(_, it)| it.serial == serial)?.1.stage)
    }

    /// True if the switch is finished, and false if it is taken back.
    fn outcome(&self, serial: i64) -> Option<bool> {
        match (self.stage(&self.source, serial)?, self.stage(&self.destination, serial)?) {
            (Stage::Staying, Stage::Cancelled) => Some(false),
            (Stage::Left, Stage::Serving)
                if mirrors::is_mirrored(self.image(&self.source)?, TOPIC) =>
            {
                Some(true)
            }
            _ => None,
        }
    }

    /// Whether the newest metadata of a cluster lets producers write.
    pub(super) fn takes_writes(&self, world: &World) -> bool {
        let image = self.image(world).filter(|image| image.topics.id(TOPIC).is_some());
        image.is_some_and(|it| !mirrors::is_mirrored(it, TOPIC) && !switches::is_fenced(it, TOPIC))
    }
}
