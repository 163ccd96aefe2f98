//! Why is a capture behind, or why does it stand still? Its broker's report has the reasons. Pure.

use crate::units;
use vltava_operations::why::{Answer, Cause};
use vltava_protocol::advice::Command;
use vltava_protocol::captures::{Phase, Report, Status};
use vltava_protocol::text::{counted, span};

/// Builds the answer to `why capture`.
pub(super) fn answer(status: &Status) -> Answer {
    let name = &status.name;
    let Some(report) = &status.report else {
        let mut cause = Cause::new("no broker runs it").next("vltava cluster status");
        cause.evidence.extend(status.problems.iter().map(|problem| problem.text.clone()));
        return Answer::new(format!("the capture {name} has no report")).because(cause);
    };

    let mut answer = Answer::new(format!(
        "the capture {name} is in the state {} on broker {}, with {}",
        status.phase_name(),
        status.broker.unwrap_or_default(),
        counted(report.tables, "table")
    ));
    for cause in causes(status, report) {
        answer = answer.because(cause);
    }
    answer
}

fn causes(status: &Status, report: &Report) -> Vec<Cause> {
    let command =
        |action| Command::new("vltava captures").option("--capture", &status.name).flag(action);
    let repair = command("--repair").to_string();
    let size =
        |bytes: Option<i64>| units::size(bytes.and_then(|it| u64::try_from(it).ok()).unwrap_or(0));
    let mut causes = Vec::new();

    match (report.phase, &report.failure, status.lag_ms) {
        (Phase::Stopped, Some(failure), _) => {
            causes.push(Cause::new("going on would leave a gap").seen(failure).next(&repair));
        }
        (Phase::Paused, Some(failure), _) => {
            causes.push(Cause::new("it is paused, and could not go on").seen(failure));
        }
        (_, Some(failure), _) => causes.push(Cause::new("it fails, and tries again").seen(failure)),
        (Phase::Paused, ..) => {
            causes.push(Cause::new("it is paused").next(command("--resume")));
        }
        (Phase::Halted, ..) => causes.push(
            Cause::new("it is being handed back to a connector")
                .next(format!("{}, or --resume to keep the capture", command("--hand-back URL"))),
        ),
        (_, _, Some(lag_ms @ 1..)) if !report.waits_for_standby => causes.push(
            Cause::new("it has more of the database's log to read")
                .seen(format!("{} of log, and {} behind", size(report.lag_bytes), span(lag_ms)))
                .next("wait: the database sends a large transaction only after its commit"),
        ),
        _ => {}
    }

    if report.unread_tables > 0 {
        causes.push(Cause::new(format!(
            "it has yet to read the rows of {}",
            counted(report.unread_tables, "table")
        )));
    }
    if let Some(what) = &report.waits_for {
        let mut cause = Cause::new(format!("it waits for {what}"));
        if report.waits_for_standby {
            cause = cause.next("start that standby, or take its slot out of the setting");
        }
        causes.push(cause);
    }
    if report.kept_bytes.is_some_and(|bytes| bytes > report.kept_bytes_max) {
        causes.push(
            Cause::new("its slot keeps much of the database's log")
                .seen(size(report.kept_bytes))
                .next("if the capture is current, look for an old transaction in the database's pg_stat_activity"),
        );
    }
    for difference in &report.differences {
        causes
            .push(Cause::new("topics may differ from their tables").seen(difference).next(&repair));
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(report: Report) -> String {
        let status = Status {
            name: "shop".to_owned(),
            broker: Some(2),
            report: Some(report),
            ..Default::default()
        };
        answer(&status).text()
    }

    #[test]
    fn a_standby_that_is_down_is_not_taken_for_a_large_transaction() {
        let waits_for = Some("the standby with the slot second".to_owned());
        let report = Some(Report {
            phase: Phase::Streaming,
            waits_for,
            waits_for_standby: true,
            ..Default::default()
        });
        let text = answer(&Status { report, lag_ms: Some(9_000), ..Default::default() }).text();
        assert!(
            text.contains("start that standby") && !text.contains("large transaction"),
            "{text}"
        );
    }

    #[test]
    fn a_stopped_capture_names_its_repair() {
        let failure = Some("its slot is gone".to_owned());
        assert_eq!(
            text(Report { phase: Phase::Stopped, failure, tables: 3, ..Default::default() }),
            "the capture shop is in the state stopped on broker 2, with 3 tables\n\n\
             cause: going on would leave a gap\n  seen: its slot is gone\n  \
             next: vltava captures --capture shop --repair\n"
        );
        assert!(
            text(Report { phase: Phase::Streaming, ..Default::default() })
                .ends_with("nothing is wrong\n")
        );
    }
}
