//! Tests the broker lifecycle state machine with golden scripts, and its actor against a mock controller.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix::Actor;
use bytes::Bytes;
use goldenscript::Command;
use tokio::sync::watch;

use crate::lifecycle::{Event, HeartbeatStatus, Lifecycle, Settings, State};
use crate::lifecycle_actor::{LifecycleActor, LifecycleSpec};
use crate::publisher_actor::Published;
use vltava_client::testing::{Asked, serve};
use vltava_controller::testing::{TestQuorum, client};
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::Image;
use vltava_metadata::cluster::BrokerRegistration;
use vltava_metadata::topics::{PartitionRegistration, TopicImage, TopicsImage};
use vltava_network::transport::Admission;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Uuid};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};
use vltava_protocol::wire::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use vltava_replicas::partition::log_ends::Surveyor;
use vltava_replicas::partition::testing::log_manager;
use vltava_runtime::supervision::DeathWatch;
use vltava_testing::{Outcome, scripts, until};

#[derive(Default)]
struct Broker {
    lifecycle: Option<Lifecycle>,
    now: Millis,
}

fn event(command: &Command) -> Outcome<Event> {
    let mut args = command.consume_args();
    let error = args.lookup_parse("error")?.and_then(ErrorCode::from_code);
    let event = match command.name.as_str() {
        "start" => Event::Start,
        "registered" => Event::Registered(match error {
            Some(code) => Err(code),
            None => Ok(args.lookup_parse("epoch")?.ok_or("epoch")?),
        }),
        "heard" => Event::Heard(match error {
            Some(code) => Err(code),
            None => Ok(HeartbeatStatus {
                caught_up: args.lookup_parse("caught_up")?.unwrap_or(false),
                fenced: args.lookup_parse("fenced")?.unwrap_or(true),
                should_shut_down: args.lookup_parse("should_shut_down")?.unwrap_or(false),
            }),
        }),
        "unanswered" => Event::Unanswered,
        "published" => Event::Published(args.next_pos().ok_or("offset")?.parse()?),
        "awaited" => Event::Awaited(true),
        "ready" => Event::Ready,
        "dirs_failed" => Event::DirsFailed(vec![Uuid::ONE]),
        "dirs_cordoned" => {
            let count = args.next_pos().ok_or("how many")?.parse()?;
            Event::DirsCordoned(Some(vec![Uuid::ONE; count]))
        }
        "changed" => Event::Changed,
        "stop" => Event::Stop { controlled: args.lookup_parse("controlled")?.unwrap_or(true) },
        "tick" => Event::Tick,
        other => return Err(format!("unknown command {other}").into()),
    };
    args.reject_rest()?;
    Ok(event)
}

impl goldenscript::Runner for Broker {
    fn run(&mut self, command: &Command) -> Outcome<String> {
        match command.name.as_str() {
            "broker" => {
                let settings = Settings {
                    heartbeat_interval_ms: 2_000,
                    session_timeout_ms: 9_000,
                    registration_timeout_ms: 60_000,
                };
                let previous = command.consume_args().lookup_parse("previous_epoch")?;
                self.lifecycle = Some(Lifecycle::new(settings, previous));
            }
            "at" => self.now = command.consume_args().next_pos().ok_or("time")?.parse()?,
            _ => {
                let event = event(command)?;
                let lifecycle = self.lifecycle.as_mut().ok_or("no broker")?;
                let mut output = String::new();
                for effect in lifecycle.step(event, self.now) {
                    writeln!(output, "{effect:?}")?;
                }
                return Ok(output);
            }
        }
        Ok(String::new())
    }
}

scripts!("scripts", Broker::default(); lifecycle);

/// The epoch of every registration.
const EPOCH: i64 = 7;

/// A controller on another node that accepts every broker, and counts its requests.
#[derive(Default)]
struct Controller {
    registrations: AtomicUsize,
    heartbeats: AtomicUsize,
    /// Whether the mock controller leaves heartbeats unanswered, as if its log took no writes.
    is_stalled: bool,
    /// The error code with which the mock controller refuses registrations, if any.
    refusal: Option<ErrorCode>,
}

impl Controller {
    fn has_heard(&self, times: usize) -> bool {
        self.heartbeats.load(Ordering::Relaxed) >= times
    }

    fn answer(&self, asked: &Asked) -> Option<Bytes> {
        if asked.key == ApiKey::BrokerRegistration {
            self.registrations.fetch_add(1, Ordering::Relaxed);
            let error_code = self.refusal.map_or(0, ErrorCode::code);
            let response = BrokerRegistrationResponse {
                error_code,
                broker_epoch: EPOCH,
                ..Default::default()
            };
            return asked.answer::<BrokerRegistrationRequest>(&response);
        }
        self.heartbeats.fetch_add(1, Ordering::Relaxed);
        let response = BrokerHeartbeatResponse::default();
        if self.is_stalled { None } else { asked.answer::<BrokerHeartbeatRequest>(&response) }
    }
}

/// A broker without metadata, in a quorum that `controller` leads.
async fn spec(controller: &Arc<Controller>, clock: &Clock) -> LifecycleSpec {
    let versions = [(ApiKey::BrokerRegistration, 4), (ApiKey::BrokerHeartbeat, 1)];
    let answering = controller.clone();
    let address = serve(&versions, move |asked| answering.answer(asked)).await;
    let quorum = Arc::<TestQuorum>::default();
    quorum.elect(2, &address);
    LifecycleSpec {
        node_id: 1,
        metadata_disk_hangs: Arc::new(|| false),
        settings: Settings {
            heartbeat_interval_ms: 10,
            session_timeout_ms: 40,
            registration_timeout_ms: 60_000,
        },
        previous_epoch: None,
        registration: BrokerRegistrationRequest::default(),
        controller: client(&quorum, clock),
        state_and_epoch: Arc::new(watch::Sender::new((State::NotRunning, -1))),
        admission: Arc::default(),
        lost: watch::Sender::new(None),
        failed_dirs: Arc::new(Vec::new),
        healer: Arc::default(),
        surveyor: Surveyor {
            table: Arc::default(),
            logs: Arc::new(log_manager(MemoryFiles::new())),
        },
        cordoned_dirs: Arc::new(|_| None),
        listeners: Arc::new(Vec::new),
        clock: clock.clone(),
    }
}

#[test]
fn heartbeats_go_on_when_the_wall_clock_is_set_back() {
    actix_rt::System::new().block_on(async {
        let controller = Arc::<Controller>::default();
        let clock = Clock::manual(1_700_000_000_000);
        let _actor =
            LifecycleActor::new(spec(&controller, &clock).await, DeathWatch::nobody()).start();
        let heard = |times| {
            clock.advance(1);
            controller.has_heard(times)
        };
        until(|| heard(1)).await;
        clock.set_by(-3_600_000);
        until(|| heard(3)).await;
    });
}

#[test]
fn heartbeats_go_on_when_their_answers_wait_for_the_metadata_log() {
    actix_rt::System::new().block_on(async {
        let controller = Arc::new(Controller { is_stalled: true, ..Default::default() });
        let spec = spec(&controller, &Clock::System).await;
        let _actor = LifecycleActor::new(spec, DeathWatch::nobody()).start();
        until(|| controller.has_heard(3)).await;
    });
}

#[test]
fn a_broker_that_cannot_register_in_time_ends_the_process() {
    actix_rt::System::new().block_on(async {
        let refusal = Some(ErrorCode::DuplicateBrokerRegistration);
        let controller = Arc::new(Controller { refusal, ..Default::default() });
        let clock = Clock::manual(1_700_000_000_000);
        let spec = spec(&controller, &clock).await;
        let lost = spec.lost.clone();
        let _actor = LifecycleActor::new(spec, DeathWatch::nobody()).start();
        until(|| {
            // A second registration attempt proves that the first was refused.
            let is_refused = controller.registrations.load(Ordering::Relaxed) > 1;
            clock.advance(if is_refused { 60_000 } else { 1 });
            lost.borrow().is_some()
        })
        .await;
        let why = lost.borrow().clone().unwrap_or_default();
        assert!(
            why.ends_with("DUPLICATE_BROKER_REGISTRATION: Another running broker has this id.")
        );
    });
}

/// A client that got metadata without any broker would forget the only one that it knows.
#[test]
fn connections_wait_until_the_image_shows_the_broker_as_unfenced() {
    actix_rt::System::new().block_on(async {
        let controller = Arc::<Controller>::default();
        let spec = spec(&controller, &Clock::System).await;
        let admission = spec.admission.clone();
        let actor = LifecycleActor::new(spec, DeathWatch::nobody()).start();
        // The actor knows its epoch by the first heartbeat.
        until(|| controller.has_heard(1)).await;
        let publish = |fenced| {
            let me = BrokerRegistration { id: 1, epoch: EPOCH, fenced, ..Default::default() };
            let mut image = Image::default();
            image.provenance.offset = EPOCH;
            image.cluster.brokers.insert(1, Arc::new(me));
            actor.send(Published { image: Arc::new(image), changes: Arc::default() })
        };
        publish(true).await.expect("the actor lives");
        until(|| *admission.borrow() == Admission::Queue).await;
        publish(false).await.expect("the actor lives");
        assert_eq!(*admission.borrow(), Admission::Serve);
        publish(true).await.expect("the actor lives");
        assert_eq!(*admission.borrow(), Admission::Serve, "an open port stays open");
    });
}

#[test]
fn only_an_own_partition_without_a_leader_starts_a_survey() {
    actix_rt::System::new().block_on(async {
        let actor =
            LifecycleActor::new(spec(&Arc::default(), &Clock::System).await, DeathWatch::nobody());
        let surveys = |leader, replicas: [i32; 2]| {
            let replicas = replicas.into_iter().collect();
            let mut topic = TopicImage::new("t", Uuid::ONE);
            topic
                .partitions
                .insert(0, PartitionRegistration { leader, replicas, ..Default::default() });
            let mut topics = TopicsImage::default();
            topics.insert(topic);
            actor.may_need_survey(&TopicsImage::default(), &topics)
        };
        assert!(surveys(-1, [1, 2]));
        assert!(!surveys(2, [1, 2]));
        assert!(!surveys(-1, [2, 3]));
    });
}
