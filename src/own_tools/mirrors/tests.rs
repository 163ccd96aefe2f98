//! The command line and the output of `cluster-mirrors`.

use serde_json::json;

use super::{TOOL, chosen, loss, parse_action, report, start};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::link_sync::{Outcome, Part, SyncStatus};
use vltava_protocol::mirrors::state::{Described, Loss, Mirror, Phase, Point, Status, Stop};
use vltava_tools::argparse::Parsed;

/// The topic `t` of the link `east`, with one partition that has all records.
pub(crate) fn level() -> Described {
    let status = Status {
        leader: Some(1),
        end: Some(10),
        source_end: Some(10),
        lag_ms: Some(0),
        ..Status::default()
    };
    let mirror = Mirror { link: "east".to_owned(), ..Mirror::default() };
    Described { topic: "t".to_owned(), mirror, partitions: vec![status] }
}

fn stopped(source_end: Option<i64>) -> Described {
    let mut topic = level();
    topic.mirror.phase = Phase::Stopped;
    topic.partitions[0].stored.stop = Some(Stop {
        at: Point { offset: 10, epoch: 1 },
        own_epoch: 12,
        source_end,
        aborted: vec![(7, 8)],
        aborted_count: 1,
        is_sealed: true,
    });
    topic
}

fn parsed(line: &str) -> Parsed {
    let args: Vec<_> = format!("-b a:1 {line}").split(' ').map(str::to_owned).collect();
    TOOL.parse(&args).expect("known options")
}

#[test]
fn options_must_fit_the_action() {
    let action = |line: &str| parse_action(&parsed(line)).map_err(|failure| failure.why);
    assert_eq!(action("--stop --mirror m --now"), Ok("stop"));
    assert_eq!(action("--alter --mirror m --delete-config k"), Ok("alter"));
    assert_eq!(action("--start --mirror m"), Err("--start needs --topics".to_owned()));
    assert_eq!(action("--pause --mirror m --now"), Err("--now is for --stop".to_owned()));
    assert!(action("--delete --mirror m --topics t").is_err());
    assert_eq!(action("--stop --mirror m --now --fence"), Ok("stop"));
    assert_eq!(action("--stop --mirror m --fence"), Err("--fence needs --now".to_owned()));
    assert!(action("--stop --mirror m --now --fence --no-fence").is_err());
}

#[test]
fn topics_are_chosen_by_whole_names() {
    let count = |line: &str| chosen(&parsed(line), vec![level()]).expect("patterns").len();
    assert_eq!(count("--stop --mirror east"), 1);
    assert_eq!(count("--stop --mirror east --topics u,t.*"), 1);
    assert_eq!(count("--stop --mirror west"), 0);
    assert_eq!(count("--stop --mirror east --exclude t"), 0);
    assert_eq!(start::plain_names("a.b, c").map(|names| names.len()), Some(2));
    assert_eq!(start::plain_names("a,b.*"), None);
}

#[test]
fn a_dot_in_a_plain_name_is_no_pattern() {
    let all = ["a.b", "a-b"].map(|name| Described { topic: name.to_owned(), ..level() });
    let found = chosen(&parsed("--stop --mirror east --topics a.b"), all.to_vec()).expect("names");
    assert_eq!(found, all[..1]);
}

#[test]
fn only_a_new_stop_that_is_not_graceful_is_unconfirmed() {
    let mut after = [stopped(Some(14))];
    assert_eq!(loss::unconfirmed(&[level()], &after), ["t"]);
    assert!(loss::unconfirmed(&after, &after).is_empty());
    after[0].mirror.is_in_order = true;
    assert!(loss::unconfirmed(&[level()], &after).is_empty());
}

#[test]
fn a_fail_over_names_the_known_loss_and_admits_the_unknown() {
    let topics = [stopped(Some(14)), stopped(None)];
    let text = loss::text(&topics);
    let json = loss::json(&topics);
    assert!(text.contains("known to be lost: 4.") && text.contains("are lost too"), "{text}");
    assert_eq!((&json["known_lost"], &json["is_loss_complete"]), (&json!(4), &json!(false)));
    assert!(json["topics"][1]["partitions"][0]["known_lost"].is_null());
    let mut in_order = [stopped(Some(10))];
    in_order[0].mirror.is_in_order = true;
    assert!(loss::text(&in_order).contains("Stopped gracefully"));
    assert_eq!(loss::json(&in_order)["is_loss_complete"], true);
}

#[test]
fn a_stop_names_the_reason_of_its_wait() {
    let mut topics = [level()];
    topics[0].mirror.phase = Phase::Draining;
    topics[0].partitions[0].source_end = Some(13);
    assert!(loss::waits(&topics).starts_with("  t-0: its lag is 3"));
    topics[0].partitions[0].problem = Some("A transaction is open.".to_owned());
    assert_eq!(loss::waits(&topics), "  t-0: A transaction is open.\n");
    let mut unled = stopped(None);
    assert!(loss::is_writable(&unled));
    unled.partitions[0].leader = None;
    assert!(!loss::is_writable(&unled));
}

#[test]
fn a_description_has_states_and_no_secrets() {
    let settings = [("sasl.jaas.config".to_owned(), "hush".to_owned())].into();
    let link = Link { name: "east".to_owned(), settings };
    let mut topic = level();
    assert_eq!(report::problem_line(&topic), None);
    topic.partitions[0].lag_ms = Some(90_000);
    assert_eq!(report::problem_line(&topic).as_deref(), Some("t-0 from east is 90 s behind"));
    topic.partitions[0].stored.failure = Some("Made anew.".to_owned());
    assert_eq!(
        report::problem_line(&topic).as_deref(),
        Some("t-0 from east has failed: Made anew.")
    );
    let link_sync: report::SyncReport = Err("no answer".to_owned());
    let text = report::text(&link, &link_sync, &[&topic]);
    let json = report::json(&link, &link_sync, &[&topic]);
    assert!(text.contains("sync\n  unknown: no answer\n"), "{text}");
    assert!(text.ends_with("FAILED  Made anew.\n"), "{text}");
    assert_eq!(json["topics"][0]["partitions"][0]["lag"], 0);
    assert!(!format!("{text}{json}").contains("hush"));
}

#[test]
fn texts_from_the_source_cannot_control_the_terminal() {
    let name = "g\u{1b}[2J\r\u{9b}\u{e9}\n";
    assert_eq!(report::escaped(name), "g\\u001b[2J\\u000d\\u009b\u{e9}\n");
    let shown = report::escaped(&json!(name).to_string());
    assert!(!shown.contains(char::is_control), "{shown}");
    assert_eq!(serde_json::from_str::<String>(&shown).expect("JSON"), name);
}

#[test]
fn a_recovery_names_its_truncations() {
    assert_eq!(
        parse_action(&parsed("--recover --mirror m --truncate --dry-run")).ok(),
        Some("recover")
    );
    assert!(parse_action(&parsed("--delete --mirror m --dry-run")).is_err());
    let tail = Loss { tail: 3, ..Loss::default() };
    let both = loss::start_text(
        &loss::Cut::from_preview("t", [(0, Loss { head: 1, ..tail })].into()),
        false,
    );
    assert!(
        both.starts_with("t-0 would lose its first 1 record and its last 3 records,"),
        "{both}"
    );
    let cuts = loss::Cut::from_preview("t", [(0, Loss::default()), (1, tail)].into());
    let done = loss::recovery_text(&cuts, true);
    let shown = loss::recovery_text(&cuts, false);
    assert!(done.starts_with("t-1 loses its last 3 records, which the source lacks\n"), "{done}");
    assert!(shown.starts_with("t-1 would lose") && shown.contains("--truncate"), "{shown}");
    assert_eq!(loss::recovery_text(&[], false), "");
}

#[test]
fn a_failing_sync_is_a_problem() {
    let mut status = SyncStatus::default();
    status.parts.insert(Part::Groups, Outcome::default());
    assert_eq!(report::sync_problem("east", &status), None);
    let problem = Some("No right.".to_owned());
    status.parts.insert(Part::Acls, Outcome { problem, ..Outcome::default() });
    let line = report::sync_problem("east", &status);
    assert_eq!(line.as_deref(), Some("the sync of east fails for acls: No right."));
}
