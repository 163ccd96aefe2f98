//! Lists and deletions of the groups of one type, for `kafka-share-groups` and `kafka-streams-groups`.

use crate::kafka::consumer_groups::delete::delete_one;
use crate::kafka::consumer_groups::list::filter;
use crate::kafka::consumer_groups::{Failure, column, print_error, width};
use crate::kafka::groups::every_group;
use crate::options::{Exception, Given};
use crate::{say, tool};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::list_groups::ListedGroup;

/// Sends a request to the coordinator of a group, and retries while the response has a transient error.
pub(super) async fn ask_group<R: Request>(
    cluster: &mut Cluster,
    group: &str,
    request: &R,
    error: impl Fn(&R::Response) -> (i16, Option<String>),
) -> Result<R::Response, ClientError> {
    cluster
        .retry(async |cluster| {
            let answer = cluster.group_coordinator(group).await?.ask(request).await?;
            let (code, message) = error(&answer);
            ClientError::check(code, message)?;
            Ok(answer)
        })
        .await
}

/// A type of groups.
pub(super) struct GroupType {
    /// Its name in a list of groups.
    pub(super) name: &'static str,
    /// The name, capitalised for the beginning of a sentence.
    pub(super) title: &'static str,
    /// The states that such a group can have.
    pub(super) states: &'static [&'static str],
}

impl GroupType {
    /// The groups of this type, sorted by name.
    async fn groups(&self, cluster: &mut Cluster) -> Result<Vec<ListedGroup>, ClientError> {
        let mut groups = every_group(cluster).await?;
        groups.retain(|group| group.group_type.eq_ignore_ascii_case(self.name));
        Ok(groups)
    }

    /// `--list`: the names, or with `--state` a table.
    pub(super) async fn list(&self, cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
        let states = filter(given, "state", "state", "states", self.states)?;
        let mut groups = self.groups(cluster).await?;
        if !given.has("state") {
            groups.iter().for_each(|group| say(&format!("{}\n", group.group_id)));
            return Ok(());
        }
        groups.retain(|group| {
            states.as_ref().is_none_or(|states| states.contains(&group.group_state))
        });
        let names = width(groups.iter().map(|group| group.group_id.as_str()));
        say(&(column("GROUP", names) + "STATE\n"));
        for group in groups {
            say(&(column(&group.group_id, names) + &group.group_state + "\n"));
        }
        Ok(())
    }

    /// The groups that `--group` names, or all of this type.
    pub(super) async fn selected(
        &self,
        cluster: &mut Cluster,
        given: &Given,
    ) -> Result<Vec<String>, ClientError> {
        if given.has("all-groups") {
            let groups = self.groups(cluster).await?;
            return Ok(groups.into_iter().map(|group| group.group_id).collect());
        }
        let mut names: Vec<String> = Vec::new();
        for name in given.values("group") {
            if !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    /// Deletes groups. `missing` is the error for one that is not in the list.
    pub(super) async fn delete(
        &self,
        cluster: &mut Cluster,
        names: Vec<String>,
        missing: impl Fn(&str) -> Exception,
    ) -> Result<Deletion, Failure> {
        let title = self.title;
        let listed = self.groups(cluster).await?;
        let (mut deleted, mut failed) = (Vec::new(), String::new());
        for group in names {
            let state = listed.iter().find(|known| known.group_id == group);
            let why = match state.map(|known| known.group_state.as_str()) {
                None => missing(&group),
                Some("Empty") => match delete_one(cluster, &group).await {
                    Ok(()) => {
                        deleted.push(group);
                        continue;
                    }
                    Err(error) => error.into(),
                },
                Some("Dead") => Exception::new(
                    "java.lang.IllegalStateException",
                    format!("{title} group '{group}' group state is DEAD."),
                ),
                Some(_) => Exception::new(
                    &tool::exception_class(ErrorCode::NonEmptyGroup),
                    format!("{title} group '{group}' is not EMPTY."),
                ),
            };
            let why = why.line();
            failed.push_str(&format!("* Group '{group}' could not be deleted due to: {why}\n"));
        }
        Ok(Deletion { name: self.name, deleted, failed })
    }
}

/// The outcome of a deletion.
pub(super) struct Deletion {
    /// The type of the groups.
    name: &'static str,
    pub(super) deleted: Vec<String>,
    /// A line for each group that is still there.
    failed: String,
}

impl Deletion {
    /// Prints the outcome.
    pub(super) fn print(&self) {
        let name = self.name;
        let quoted: Vec<_> = self.deleted.iter().map(|group| format!("'{group}'")).collect();
        let quoted = quoted.join(", ");
        if self.failed.is_empty() {
            say(&format!("Deletion of requested {name} groups ({quoted}) was successful.\n"));
            return;
        }
        print_error(&format!("Deletion of some {name} groups failed:"));
        say(&self.failed);
        if !self.deleted.is_empty() {
            // Kafka's two tools differ in the full stop.
            let end = if name == "streams" { "." } else { "" };
            say(&format!("\nThese {name} groups were deleted successfully: {quoted}{end}\n"));
        }
    }
}
