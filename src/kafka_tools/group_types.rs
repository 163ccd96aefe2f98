//! Lists and deletions of the groups of one type, for the tools for consumer, share and streams groups.

use crate::columns::Table;
use crate::consumer_groups::delete::delete_group;
use crate::consumer_groups::list::filter;
use crate::consumer_groups::{Failure, print_error};
use crate::partial::every_group;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::wire::messages::list_groups::ListedGroup;
use vltava_tools::options::{Exception, Given};
use vltava_tools::{say, say_line, tool};

pub(super) struct GroupType {
    /// The name of the type in ListGroups.
    pub(super) name: &'static str,
    /// The name of the group type, capitalised for the beginning of a sentence.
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

    /// `--list`: prints the names of the groups, or with `--state` a table that includes their states.
    pub(super) async fn list(&self, cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
        let states = filter(given, "state", "state", "states", self.states)?;
        let mut groups = self.groups(cluster).await?;
        if !given.has("state") {
            for group in &groups {
                say_line(&group.group_id);
            }
            return Ok(());
        }

        groups.retain(|group| {
            states.as_ref().is_none_or(|states| states.contains(&group.group_state))
        });
        say(&Table::new(&groups)
            .fit("GROUP", |group| &group.group_id)
            .last("STATE", |group| &group.group_state));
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
            if !names.iter().any(|selected| selected == name) {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    /// Deletes those of the groups `names` that are empty, and returns the outcome for each group,
    /// which the caller prints. `missing` makes the error for a name that is no group of this type.
    pub(super) async fn delete(
        &self,
        cluster: &mut Cluster,
        names: Vec<String>,
        missing: impl Fn(&str) -> Exception,
    ) -> Result<Deletion, Failure> {
        // The name of this type of groups, as it begins a sentence.
        let title = self.title;
        let listed = self.groups(cluster).await?;
        let mut deletion = Deletion::new(self.name);
        for group in names {
            let state = listed.iter().find(|entry| entry.group_id == group);
            let outcome = match state.map(|entry| entry.group_state.as_str()) {
                None => Err(missing(&group)),
                Some("Empty") => delete_group(cluster, &group).await,
                Some("Dead") => {
                    Err(Exception::plain(format!("{title} group '{group}' group state is DEAD.")))
                }
                Some(_) => Err(Exception::new(
                    &tool::exception_class(ErrorCode::NonEmptyGroup),
                    format!("{title} group '{group}' is not EMPTY."),
                )),
            };
            deletion.add(group, outcome);
        }
        Ok(deletion)
    }
}

/// The outcome of a deletion.
pub(super) struct Deletion {
    /// The type of the groups.
    name: &'static str,
    pub(super) deleted: Vec<String>,
    /// An error line for each group that could not be deleted.
    failed: String,
}

impl Deletion {
    /// A deletion of groups of the type `name`, of which none is deleted yet.
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, deleted: Vec::new(), failed: String::new() }
    }

    pub(super) fn add(&mut self, group: String, outcome: Result<(), Exception>) {
        match outcome.map_err(|why| why.to_string()) {
            Ok(()) => self.deleted.push(group),
            Err(why) => {
                let line = format!("* Group '{group}' could not be deleted due to: {why}");
                self.failed += &format!("{}\n", OnOneLine(&line));
            }
        }
    }

    pub(super) fn print(&self) {
        let name = self.name;
        let quoted_names: Vec<_> =
            self.deleted.iter().map(|group| format!("'{}'", OnOneLine(group))).collect();
        let quoted = quoted_names.join(", ");
        if self.failed.is_empty() {
            say(&format!("Deletion of requested {name} groups ({quoted}) was successful.\n"));
            return;
        }
        print_error(&format!("Deletion of some {name} groups failed:"));
        say(&self.failed);
        if !self.deleted.is_empty() {
            // Of Kafka's tools for groups, only the one for streams groups ends this message with a full stop.
            let end = if name == "streams" { "." } else { "" };
            say(&format!("\nThese {name} groups were deleted successfully: {quoted}{end}\n"));
        }
    }
}
