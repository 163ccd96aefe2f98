//! Why does the healer move replicas, or not? The active controller gives the reasons. Pure.

use vltava_operations::why::{Answer, Cause};
use vltava_protocol::healer::{Kind, Line};

const SWITCH_ON: &str = "to allow it: vltava configs --alter --entity-type brokers --entity-default --add-config healer.level=on";

/// Builds the answer to `why healer`. Past events are listed as state, not as causes: they show no current problem.
pub(super) fn answer(lines: &[Line]) -> Answer {
    let mut answer = Answer::default();
    for Line { kind, reason, detail } in lines {
        let cause = |verb: &str| Cause::new(format!("it {verb}: {reason}")).seen(detail);
        match kind {
            Kind::State => answer.state = format!("{reason} ({detail})"),
            Kind::Did => answer.state.push_str(&format!("\n  {detail}: {reason}")),
            Kind::Waits => answer = answer.because(cause("waits")),
            Kind::Moves => answer = answer.because(cause("moves replicas")),
            Kind::Suggests => answer = answer.because(cause("suggests moves").next(SWITCH_ON)),
            Kind::Stuck => answer = answer.because(cause("is stuck").next("vltava cluster status")),
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_are_listed_by_their_reason_and_past_ones_are_no_cause() {
        let line = |kind, detail: &str| Line::new(kind, "broker 3 is gone", detail);
        let state = Line::new(Kind::State, "the healer moves replicas", "level on");
        let lines = [state, line(Kind::Moves, "a"), line(Kind::Moves, "b"), line(Kind::Did, "c")];
        assert_eq!(
            answer(&lines).text(),
            "the healer moves replicas (level on)\n  c: broker 3 is gone\n\n\
             cause: it moves replicas: broker 3 is gone\n  seen: a\n  seen: b\n"
        );
    }
}
