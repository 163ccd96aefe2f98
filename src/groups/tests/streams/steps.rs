//! Tests of one streams member's reconciliation steps between two assignments.

use std::sync::Arc;

use crate::modern::member::MemberState;
use crate::streams::member::Current;
use crate::streams::reconcile::Reconciler;
use crate::streams::tasks::{AssignedTasks, TaskId, TaskSet, Tasks};

fn set(partitions: &[i32]) -> TaskSet {
    let subtopology: Arc<str> = "0".into();
    partitions.iter().map(|partition| TaskId::new(&subtopology, *partition)).collect()
}

fn assigned(active: &[i32], standby: &[i32]) -> AssignedTasks {
    let active = set(active).into_iter().map(|task| (task, 1)).collect();
    AssignedTasks { active, standby: set(standby), ..AssignedTasks::default() }
}

fn tasks(active: &[i32], standby: &[i32]) -> Tasks {
    Tasks { active: set(active), standby: set(standby), ..Tasks::default() }
}

/// The next step towards `target` at epoch 2 while another process owns the tasks `taken`.
fn step(current: &Current, target: &Tasks, owned: Option<&Tasks>, taken: &[i32]) -> Current {
    let taken = set(taken);
    let mine = |task: &TaskId| {
        current.assigned.active.contains_key(task) || current.revoking.active.contains_key(task)
    };
    let owner =
        |task: &TaskId| if taken.contains(task) { Some(false) } else { mine(task).then_some(true) };
    let process = [current];
    Reconciler { current, target_epoch: 2, target, owned, owner: &owner, process: &process }
        .step()
        .unwrap()
}

fn stable(active: &[i32], standby: &[i32]) -> Current {
    Current { epoch: 1, assigned: assigned(active, standby), ..Current::default() }
}

#[test]
fn tasks_are_given_up_before_others_come() {
    let first = step(&stable(&[0, 1], &[]), &tasks(&[1, 2], &[]), None, &[]);
    assert_eq!((first.epoch, first.state), (1, MemberState::Unrevoked));
    assert_eq!(
        (first.assigned.clone(), first.revoking.clone()),
        (assigned(&[1], &[]), assigned(&[0], &[]))
    );
    let target = tasks(&[1, 2], &[]);
    let still = tasks(&[0, 1], &[]);
    assert_eq!(step(&first, &target, Some(&still), &[]), first, "it has not given up the task");
    let then = step(&first, &target, Some(&tasks(&[1], &[])), &[]);
    assert_eq!((then.epoch, then.state), (2, MemberState::Stable));
    assert!(then.assigned.active.keys().eq(&set(&[1, 2])));
}

#[test]
fn a_member_waits_for_tasks_of_others() {
    let waiting = step(&stable(&[0], &[]), &tasks(&[0, 1, 2], &[]), None, &[1]);
    assert_eq!((waiting.epoch, waiting.state), (2, MemberState::Unreleased));
    assert!(waiting.assigned.active.keys().eq(&set(&[0, 2])));
    let done = step(&waiting, &tasks(&[0, 1, 2], &[]), None, &[]);
    assert_eq!(done.state, MemberState::Stable);
    assert!(done.assigned.active.keys().eq(&set(&[0, 1, 2])));
}

#[test]
fn a_standby_becomes_active_in_one_step() {
    let next = step(&stable(&[], &[3]), &tasks(&[3], &[]), None, &[]);
    assert_eq!((next.state, next.assigned.standby.len()), (MemberState::Stable, 0));
    assert!(next.assigned.active.keys().eq(&set(&[3])));
    let kept = step(&stable(&[], &[3]), &tasks(&[3], &[]), None, &[3]);
    assert_eq!(kept.state, MemberState::Unreleased);
    assert_eq!(kept.assigned, assigned(&[], &[3]), "the copy stays until the task is free");
}

#[test]
fn an_active_task_becomes_a_standby_while_it_is_revoked() {
    let next = step(&stable(&[3], &[]), &tasks(&[], &[3]), None, &[]);
    assert_eq!(next.state, MemberState::Unrevoked);
    assert_eq!((next.assigned, next.revoking), (assigned(&[], &[3]), assigned(&[3], &[])));
}
