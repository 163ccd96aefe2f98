//! Examines the database as a whole: its version, its settings, the user's rights, and the slot.

use serde::Deserialize;

use super::hosts::{Host, TRAITS, Traits};
use super::{APPLICATION, Examiner, sentence};
use crate::failure::Result;
use crate::postgres::literal;
use crate::postgres::login::{self, Purpose};
use crate::postgres::slot::FAILOVER_VERSION;
use vltava_protocol::advice::Sql;

/// The first version whose stream has the marks of snapshots.
const VERSION_MIN: u32 = 140_000;

#[derive(Deserialize)]
pub(super) struct Server {
    version: u32,
    is_standby: bool,
    wal_level: String,
    slots_max: i64,
    slots: i64,
    /// Whether the database gives up a slot before that fills its disk.
    has_slot_limit: bool,
    /// The standbys that must have a change before a slot sends it.
    waits_for_standbys: bool,
    /// The time after which the database gives up a slot that nobody reads, if there is one.
    idle_slot_timeout: Option<String>,
    /// The plug-ins that slots may use, if the database limits that.
    plugins: Option<String>,
    traits: Traits,
    may_replicate: bool,
    may_write_marks: bool,
    /// The function that writes them, with the types of its arguments.
    mark_function: String,
    pub(super) user: String,
    pub(super) publication: String,
}

impl Examiner<'_> {
    /// Returns `None` if the database is of no use, so that its tables need no look. `needs_slot` says
    /// whether the capture has yet to create its slot.
    pub(super) async fn look_at_server(&mut self, needs_slot: bool) -> Result<Option<Server>> {
        let server: Server = self.database.select_one(&self.server_query()).await?;
        if server.version < VERSION_MIN {
            self.found.obstacles.push("A capture needs PostgreSQL 14 or later.".to_owned());
            return Ok(None);
        }
        if server.is_standby {
            self.found
                .obstacles
                .push("The database is a standby. Give the address of its primary.".to_owned());
            return Ok(None);
        }

        if server.wal_level != "logical" {
            let level = &server.wal_level;
            let obstacle =
                format!("The database has wal_level={level}, and a capture needs logical.");
            self.require_setting(&server, obstacle, "wal_level", "logical");
        }
        if server.plugins.as_ref().is_some_and(|plugins| !plugins.contains("pgoutput")) {
            let why =
                "The database's setting output_plugin_libraries lacks pgoutput. Add it there.";
            self.found.obstacles.push(why.to_owned());
        }
        if !server.may_write_marks {
            self.require(
                format!(
                    "The user {} may not mark the chunks of snapshots in the log.",
                    server.user
                ),
                format!(
                    "GRANT EXECUTE ON FUNCTION {} TO {};",
                    server.mark_function,
                    Sql::Name(&server.user)
                ),
            );
        }
        self.look_at_replication(&server).await;
        if needs_slot {
            self.look_at_slot(&server).await?;
        }
        // An alteration repeats these notes only if it is about failovers.
        if self.former.as_ref().is_none_or(|it| it.slot_fails_over != self.options.slot_fails_over)
        {
            self.note_dangers_to_slot(&server);
        }
        Ok(Some(server))
    }

    /// Adds an `obstacle`, and the way to give the setting `name` the `value` that removes it.
    fn require_setting(&mut self, server: &Server, obstacle: String, name: &str, value: &str) {
        match server.traits.way_to_set(name, value) {
            Some(way) => self.found.obstacles.push(format!("{obstacle} {way}")),
            None => self.require(
                obstacle,
                format!("ALTER SYSTEM SET {name} = {value};  -- and restart the database"),
            ),
        }
    }

    fn server_query(&self) -> String {
        format!(
            "SELECT current_setting('server_version_num')::int AS version,
                    pg_is_in_recovery() AS is_standby,
                    current_setting('wal_level') AS wal_level,
                    current_setting('max_replication_slots')::int AS slots_max,
                    (SELECT count(*) FROM pg_replication_slots) AS slots,
                    coalesce(current_setting('max_slot_wal_keep_size', true), '-1') <> '-1' AS has_slot_limit,
                    coalesce(current_setting('synchronized_standby_slots', true), '') <> '' AS waits_for_standbys,
                    nullif(current_setting('idle_replication_slot_timeout', true), '0') AS idle_slot_timeout,
                    (SELECT setting FROM pg_settings WHERE name = 'output_plugin_libraries') AS plugins,
                    {TRAITS} AS traits,
                    (SELECT rolreplication OR rolsuper FROM pg_roles WHERE rolname = current_user) AS may_replicate,
                    (SELECT bool_and(has_function_privilege(oid, 'EXECUTE')) FROM pg_proc
                     WHERE proname = 'pg_logical_emit_message' AND proargtypes[2] = 'text'::regtype
                    ) AS may_write_marks,
                    (SELECT min(oid::regprocedure::text) FROM pg_proc
                     WHERE proname = 'pg_logical_emit_message' AND proargtypes[2] = 'text'::regtype
                    ) AS mark_function,
                    current_user::text AS user, {}::text AS publication",
            literal(&self.options.publication)
        )
    }

    /// Managed services give the right to replicate in ways of their own, so only an attempt can tell.
    async fn look_at_replication(&mut self, server: &Server) {
        let attempt = async {
            let mut replication =
                login::open(&self.options.database, Purpose::Replication, APPLICATION).await?;
            replication.identify_system().await
        };
        let Err(failure) = attempt.await else { return };

        if server.may_replicate {
            let text = format!(
                "replication does not work: {failure}. If the address is that of a pooler, give the \
                 database's own"
            );
            self.found.obstacles.push(sentence(&text));
        } else {
            self.require(
                format!("The user {} may not replicate.", server.user),
                server.traits.host().grant_replication(&server.user),
            );
        }
    }

    async fn look_at_slot(&mut self, server: &Server) -> Result<()> {
        let slot = &self.options.slot;
        if self.database.slot(slot).await?.is_some() {
            let of_patroni = match server.traits.host() {
                Host::Patroni => {
                    " Add it to Patroni's `slots` only once the capture has created it."
                }
                _ => "",
            };
            self.found.obstacles.push(format!(
                "The database has a slot {slot} already, which somebody else may read. Choose another \
                 slot.name, drop that slot if it is left over, or add --take-over if it is a connector's.\
                 {of_patroni}"
            ));
        } else if server.slots >= server.slots_max {
            let obstacle = "All replication slots of the database are in use.".to_owned();
            let more = (server.slots + 4).to_string();
            self.require_setting(server, obstacle, "max_replication_slots", &more);
        }

        if !server.has_slot_limit {
            self.found.notes.push(
                "The database keeps its log for the slot without a limit, also while the capture stands \
                 still. Its setting max_slot_wal_keep_size protects its disk."
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Notes the ways in which the slot could be lost, which the capture cannot prevent.
    fn note_dangers_to_slot(&mut self, server: &Server) {
        let notes = &mut self.found.notes;
        notes.extend(server.traits.host().danger_to(&self.options.slot));
        if let Some(timeout) = &server.idle_slot_timeout {
            notes.push(format!(
                "The database has idle_replication_slot_timeout={timeout}. After a longer pause, the \
                 capture needs a repair."
            ));
        }

        if self.options.slot_fails_over && server.version >= FAILOVER_VERSION {
            let mut note = String::from(
                "A standby keeps a copy of the slot only with sync_replication_slots=on, \
                 hot_standby_feedback=on, a primary_slot_name, and a dbname in its primary_conninfo.",
            );
            if !server.waits_for_standbys {
                note.push_str(
                    " Also name its slot in the primary's synchronized_standby_slots. Otherwise the \
                     capture may be ahead of it, and then needs a repair after a failover.",
                );
            }
            notes.push(note);
        }
    }
}
