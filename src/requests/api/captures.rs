//! The parts of captures that handlers use. A *capture* writes the changes of a PostgreSQL database
//! to topics, on a thread of the crate `captures`. Here are its changes, its status and its problems.
//!
//! | request | permissions |
//! |---|---|
//! | the status | Describe and DescribeConfigs on the cluster |
//! | in the status, the keys of rows that differ | Read on their topic, and on all its masked fields |
//! | in the status, the salts of hashes | AlterConfigs on the cluster, with which one could also remove the mask |
//! | every change | AlterConfigs on the cluster. The examination also needs Create and Write on the topics |
//! | a broker's report that a deletion is finished | ClusterAction |

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::context::{Answering, Call, Context};
use super::schemas::Caller;
use super::{forward, node_topics, permissions};
use vltava_client::ClientError;
use vltava_client::admin::settings::operation;
use vltava_metadata::{Image, captures};
use vltava_protocol::advice::Command;
use vltava_protocol::captures::{
    BEFORE_SALT, Capture, Change, Examination, Phase, Report, Settings, Status, is_secret, request,
};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::HIDDEN;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode_all, encode};
use vltava_protocol::mirrors::link::OWNER;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{CAPTURES_TOPIC, Millis};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

/// How long a capture may fail before that is a problem. A restart of its database takes less.
const FAILING_MAX_MS: Millis = 30_000;
/// How long a snapshot may wait, and how far a capture may lag, before that is a problem.
const BEHIND_MAX_MS: Millis = 15 * 60_000;
/// The time in which the controller must store the end of a deletion.
const FORGET_MS: Millis = 10_000;
/// The most tables that one problem names.
const NAMED_MAX: usize = 3;

/// A capture that is about to be created or altered.
pub struct Candidate {
    /// The broker that examines it.
    pub context: Arc<Context>,
    /// The capture as it would be stored.
    pub capture: Capture,
    /// Whether there is no capture of its name yet.
    pub is_new: bool,
    /// Whether the request is only validated, so that nothing may be created.
    pub is_rehearsal: bool,
}

/// A broker's part of the captures.
#[derive(Default)]
pub struct Captures {
    /// Examines a database, and prepares the cluster. Only set with `capture.allowed.hosts`.
    pub examiner: OnceLock<fn(Candidate) -> Answering<'static, Examination>>,
    /// The reports of the captures that run on this broker, by name.
    pub reports: Mutex<BTreeMap<String, Arc<Mutex<Report>>>>,
}

/// Authorizes the change of a capture, has new settings examined, and passes it to the controller.
/// The `request` has one resource, which is the capture.
pub(super) async fn alter(
    call: &Call,
    mut request: IncrementalAlterConfigsRequest,
) -> Result<IncrementalAlterConfigsResponse, ApiError> {
    let json = request.unknown_tags.get(tag::CAPTURES).unwrap_or_default();
    let change = decode_all::<Change>(json);
    let is_from_broker = matches!(change, Ok(Change::Forget(_)))
        && call.may_cluster(&permissions::COMMIT_TABLE).await;
    if !is_from_broker {
        call.check_cluster(&permissions::INCREMENT_CONFIGS).await?;
    }
    let unknown = "This broker's release does not know this change of a capture.";
    let change = change.map_err(|_| ApiError::new(ErrorCode::InvalidRequest, unknown))?;

    // A forwarded request is here with the identity of its first sender, so both nodes agree.
    let owner = Caller::owner_text(call);
    let resource = &mut request.resources[0];
    resource.configs = vec![operation(OWNER, Some(owner.clone()), false)];
    let name = resource.resource_name.clone();

    let mut examination = Examination::default();
    let has_settings = matches!(change, Change::Create { .. } | Change::Alter(_));
    if has_settings && !call.session.is_on_controller_listener() {
        examination = examine(call, &request, &name, &change, &owner).await?;
    }

    let is_rehearsal = request.validate_only;
    let mut response = forward::ask(call, request, None).await?;
    // A broker that has forwarded the request does the rest, and a response can have a field only once.
    if call.session.is_on_controller_listener() {
        return Ok(response);
    }
    if !is_rehearsal {
        replace_missing_positions(&call.context, &name).await?;
    }
    response.unknown_tags.push(tag::CAPTURES, encode(&examination).as_bytes());
    Ok(response)
}

/// Creates the topic of positions again if somebody has deleted it. Without that topic no broker runs
/// the capture `name`, so it could be neither repaired nor deleted. This waits for an operator's order,
/// because a new topic stands in the way of an undo of the deletion.
async fn replace_missing_positions(context: &Context, name: &str) -> Result<(), ErrorCode> {
    let image = context.image();
    if captures::capture(&image, name).is_some() && image.topics.id(CAPTURES_TOPIC).is_none() {
        node_topics::create(context, CAPTURES_TOPIC.to_owned(), Vec::new()).await?;
    }
    Ok(())
}

/// Examines the capture `name` as it would be after `change`. Fails if there is an obstacle.
async fn examine(
    call: &Call,
    request: &IncrementalAlterConfigsRequest,
    name: &str,
    change: &Change,
    owner: &str,
) -> Result<Examination, ApiError> {
    let context = &call.context;
    let image = context.image();
    let before = captures::capture(&image, name);
    let after = captures::apply(&image, name, change, owner)?;
    let Some(capture) = after.filter(|after| before.as_ref() != Some(after)) else {
        return Ok(Examination::default());
    };

    let Some(examiner) = context.captures.examiner.get() else {
        let why = format!(
            "Broker {} may connect to no database. List the database's host in \
             capture.allowed.hosts on all brokers, and restart them.",
            context.node_id
        );
        return Err(ApiError::new(ErrorCode::PolicyViolation, why));
    };

    // What the controller would refuse needs no connection to a database, and no new topic.
    let rehearsal = IncrementalAlterConfigsRequest { validate_only: true, ..request.clone() };
    for result in forward::ask(call, rehearsal, None).await?.responses {
        if let Err(ClientError::Api(error)) =
            ClientError::check(result.error_code, result.error_message)
        {
            return Err(error);
        }
    }

    let examination = examiner(Candidate {
        context: Arc::clone(context),
        capture,
        is_new: before.is_none(),
        is_rehearsal: request.validate_only,
    })
    .await;
    if !examination.obstacles.is_empty() {
        return Err(ApiError::new(ErrorCode::InvalidConfig, examination.refusal()));
    }
    Ok(examination)
}

/// Has the controller remove a capture whose deletion this broker has finished.
pub async fn forget(context: &Context, name: &str, id: &str) -> Result<(), ClientError> {
    let request = request(name, &Change::Forget(id.to_owned()));
    let answer = context.controller.send_with(request, context.own_request(1, FORGET_MS)).await;
    for result in answer.map_err(|code| ClientError::Api(code.into()))?.responses {
        ClientError::check(result.error_code, result.error_message)?;
    }
    Ok(())
}

/// The problems of the captures that this broker is responsible for.
pub(super) fn problems(context: &Context) -> impl Iterator<Item = Problem> {
    statuses(context).into_iter().flat_map(|status| status.problems)
}

/// The status of each capture, without the salts and the keys of rows that the caller may not read.
pub(super) async fn visible_statuses(call: &Call) -> Result<Vec<Status>, ErrorCode> {
    let mut statuses = statuses(&call.context);
    // The status has the captures' settings. Where there are none, nothing needs protection.
    if !statuses.is_empty() {
        call.check_cluster(&permissions::DESCRIBE_CONFIGS).await?;
    }

    for status in &mut statuses {
        let has_salt = status.settings.keys().any(|key| key.contains(BEFORE_SALT));
        if has_salt && !call.may_cluster(&permissions::INCREMENT_CONFIGS).await {
            status.settings = without_salts(std::mem::take(&mut status.settings));
        }
        let Some(Report { check: Some(check), .. }) = &mut status.report else { continue };
        for finding in &mut check.findings {
            if !may_read_keys(call, &finding.topic).await {
                finding.rows.clear();
            }
        }
    }
    Ok(statuses)
}

/// With its salt, a reader could find the value behind a hash by trying.
fn without_salts(settings: Settings) -> Settings {
    let mut shown = Settings::new();
    for (mut key, value) in settings {
        if let Some(start) = key.find(BEFORE_SALT) {
            key.replace_range(start + BEFORE_SALT.len().., HIDDEN);
        }
        // Two names may have differed only in their salts.
        shown.entry(key).and_modify(|columns| *columns += &format!(",{value}")).or_insert(value);
    }
    shown
}

async fn may_read_keys(call: &Call, topic: &str) -> bool {
    let Some(id) = call.context.image().topics.id(topic) else { return false };
    call.may(&permissions::DIFFERING_KEYS, topic).await
        && matches!(call.mask_for(&permissions::DIFFERING_KEYS, id).await, Ok(None))
}

/// The status of each capture, with its report and its problems if it runs on this broker.
fn statuses(context: &Context) -> Vec<Status> {
    let image = context.image();
    captures::all(&image).map(|(name, capture)| status(context, &image, name, capture)).collect()
}

fn status(context: &Context, image: &Image, name: &str, capture: Capture) -> Status {
    let broker = captures::broker_of(image, &capture);
    let report = context.captures.reports.lock().get(name).map(|report| report.lock().clone());
    let now = context.clock.now();

    let mut problems = report.as_ref().map(|it| problems_in(name, it, now)).unwrap_or_default();
    if broker == Some(context.node_id) && context.captures.examiner.get().is_none() {
        problems.push(Code::CaptureStopped.problem(format!(
            "the capture {name} does not run: this broker should run it, and has no \
             capture.allowed.hosts"
        )));
    }
    // Without a leader no broker is responsible, so the one with the lowest id speaks up.
    let is_first = image.cluster.alive_brokers().next().is_some_and(|it| it.id == context.node_id);
    if broker.is_none() && is_first {
        problems.push(Code::CaptureStopped.problem(format!(
            "the capture {name} does not run: {CAPTURES_TOPIC}-{} has no leader, or was deleted",
            capture.partition
        )));
    }

    let mut settings = capture.settings;
    for (_, value) in settings.iter_mut().filter(|(key, _)| is_secret(key)) {
        value.clear();
    }
    let lag_ms = report.as_ref().and_then(|report| report.lag_ms(now));
    let Capture { goal, repair, check, .. } = capture;
    Status {
        name: name.to_owned(),
        goal,
        broker,
        settings,
        repair,
        check,
        report,
        lag_ms,
        problems,
    }
}

/// The problems that the report of the capture `name` shows at the time `now`.
fn problems_in(name: &str, report: &Report, now: Millis) -> Vec<Problem> {
    let mut problems = Vec::new();
    let held_ms = report.held_since.map_or(0, |since| now - since);
    let lag_ms = report.lag_ms(now).unwrap_or(0);

    if let Some(failure) = &report.failure {
        if report.phase == Phase::Stopped {
            let text = format!("the capture {name} has stopped: {failure}");
            problems.push(Code::CaptureStopped.problem(text));
        } else if held_ms > FAILING_MAX_MS {
            let text = format!("the capture {name} keeps failing: {failure}");
            problems.push(Code::CaptureStopped.problem(text));
        }
    } else if report.phase == Phase::Halted {
        problems.push(Code::CaptureStopped.problem(format!(
            "the capture {name} has halted, to be handed back to its connector: finish that with \
             --hand-back, or give --resume"
        )));
    } else if let Some(what) = &report.waits_for
        && held_ms > BEHIND_MAX_MS
    {
        let text = format!("the capture {name} is held up: it waits for {what}");
        problems.push(Code::CaptureBehind.problem(text));
    } else if report.phase != Phase::Paused && lag_ms > BEHIND_MAX_MS {
        let text = format!("the capture {name} is {} min behind its database", lag_ms / 60_000);
        problems.push(Code::CaptureBehind.problem(text));
    }

    if let Some(bytes) = report.kept_bytes.filter(|bytes| *bytes > report.kept_bytes_max) {
        problems.push(Code::CaptureKeepsLog.problem(format!(
            "the slot of the capture {name} keeps {} MiB of its database's log: let the capture \
             catch up, or delete it",
            bytes >> 20
        )));
    }
    if !report.differences.is_empty() {
        problems.push(Code::CaptureDiffers.problem(format!(
            "topics of the capture {name} may differ from the database: {}. `{}` mends that",
            first_of(&report.differences),
            Command::new("vltava captures").option("--capture", name).flag("--repair")
        )));
    }
    if !report.omissions.is_empty() {
        let text = format!("the capture {name} leaves things out: {}", first_of(&report.omissions));
        problems.push(Code::CaptureOmits.problem(text));
    }
    // Whoever has ordered a check is shown its failures. Nobody would see those of a scheduled one.
    if let Some(check) =
        report.check.as_ref().filter(|it| it.order.is_none() && !it.failures.is_empty())
    {
        let text = format!("the capture {name} could not check {}", first_of(&check.failures));
        problems.push(Code::CaptureOmits.problem(text));
    }
    problems
}

fn first_of(lines: &[String]) -> String {
    let (named, rest) = lines.split_at(lines.len().min(NAMED_MAX));
    let more = if rest.is_empty() { String::new() } else { format!("; and {} more", rest.len()) };
    named.join("; ") + &more
}
