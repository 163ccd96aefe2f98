//! Decides whether a controller that is not a voter is a problem, and words the problems of the
//! quorum. Pure.

use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::text::counted;
use vltava_protocol::types::NodeId;

/// The fewest voters that survive the loss of one.
const REDUNDANT_MIN: usize = 3;
/// The page with the recipes for adding and removing controllers.
const RECIPES: &str = "docs/run/controllers.md";

/// What has become of a registered controller that is not a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NonVoter {
    /// It runs, and copies the metadata.
    Running,
    /// It does not run, and an operator can unregister it.
    Absent,
    /// It does not run, and the metadata version is too old to unregister it.
    AbsentForGood,
}

/// Returns the problems of a quorum of `voters` in which the controllers `non_voters` have no vote.
///
/// A controller is reported only if the quorum is weaker without its vote, and if an operator can
/// close the condition. So one spare controller beside three or five voters is no problem.
pub(crate) fn missing_votes(voters: usize, non_voters: &[(NodeId, NonVoter)]) -> Vec<Problem> {
    // One more voter lets the quorum survive one more loss only if the number of voters is even.
    let is_even = voters.is_multiple_of(2);
    let running = non_voters.iter().filter(|(_, state)| *state == NonVoter::Running).count();
    let has_one_spare = !is_even && voters >= REDUNDANT_MIN && running == 1;

    let mut problems = Vec::new();
    for &(id, state) in non_voters {
        let advice = match state {
            NonVoter::Running if !has_one_spare => {
                "It runs: make it a voter with `vltava metadata-quorum add-controller`, \
                 or stop it if it is to leave"
                    .to_owned()
            }
            // A registration outlasts its controller, so an absent one may have left long ago.
            NonVoter::Absent if is_even => format!(
                "It does not run: finish replacing it, or run `vltava cluster \
                 unregister-controller --id {id}` if it has left for good"
            ),
            NonVoter::Running | NonVoter::Absent | NonVoter::AbsentForGood => continue,
        };
        problems.push(Code::ControllerWithoutVote.problem(format!(
            "controller {id} is not a voter: {}. {advice} ({RECIPES})",
            describe_strength(voters)
        )));
    }
    problems
}

/// Says how many losses a quorum of `voters` survives.
fn describe_strength(voters: usize) -> String {
    let losses = match voters.saturating_sub(1) / 2 {
        0 => "no controller".to_owned(),
        count => counted(count, "controller"),
    };
    format!("the quorum has {}, and survives the loss of {losses}", counted(voters, "voter"))
}

/// Returns the problem of a node that reaches no active controller. The node knows of `voters`
/// voters, of which the `silent` ones, each with its address, do not answer it.
pub(crate) fn no_controller(voters: usize, silent: &[(NodeId, String)]) -> Problem {
    let details = if voters == 0 {
        "check controller.quorum.bootstrap.servers, and that the controllers run".to_owned()
    } else if silent.is_empty() {
        "all voters answer, so look for the cause in their logs".to_owned()
    } else {
        let names = silent.iter().map(|(id, address)| format!("controller {id} at {address}"));
        format!(
            "an election needs {} of {}, and there is no answer from {}",
            voters / 2 + 1,
            counted(voters, "voter"),
            Vec::from_iter(names).join(", ")
        )
    };
    Code::NoController.problem(format!("no active controller can be reached: {details}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of problems for quorums of one to five voters.
    fn counts(non_voters: &[(NodeId, NonVoter)]) -> [usize; 5] {
        [1, 2, 3, 4, 5].map(|voters| missing_votes(voters, non_voters).len())
    }

    #[test]
    fn a_missing_vote_is_reported_only_if_the_quorum_is_weaker_without_it() {
        assert_eq!(counts(&[(9, NonVoter::Running)]), [1, 1, 0, 1, 0]);
        assert_eq!(counts(&[(8, NonVoter::Running), (9, NonVoter::Running)]), [2; 5]);
        assert_eq!(counts(&[(9, NonVoter::Absent)]), [0, 1, 0, 1, 0]);
        assert_eq!(counts(&[(9, NonVoter::AbsentForGood)]), [0; 5]);
    }

    #[test]
    fn the_condition_stays_the_same_when_the_controller_starts() {
        let [absent, running] = [NonVoter::Absent, NonVoter::Running]
            .map(|state| missing_votes(2, &[(3, state)]).remove(0));
        assert_eq!(absent.headline(), running.headline());
        assert!(running.text.contains("has 2 voters, and survives the loss of no controller"));
    }
}
