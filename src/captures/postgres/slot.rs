//! The replication slot, for whose reader the database keeps its log.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::connection::Connection;
use super::{Lsn, literal};
use crate::failure::{Failure, Result};

/// The first version of PostgreSQL whose standbys can keep a copy of a slot.
pub(crate) const FAILOVER_VERSION: u32 = 170_000;

/// A slot as `pg_replication_slots` shows it.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Slot {
    /// Whether it decodes this database with `pgoutput`.
    pub(crate) is_usable: bool,
    /// Whether somebody reads it now.
    pub(crate) is_active: bool,
    /// Whether the database has removed a part of the log that the slot needs.
    pub(crate) is_invalidated: bool,
    /// From PostgreSQL 17 on: why it has done that, such as `idle_timeout`.
    pub(crate) invalidation_reason: Option<String>,
    /// From PostgreSQL 17 on: whether standbys can keep a copy of it.
    pub(crate) fails_over: Option<bool>,
    /// The slot sends no transaction that was committed before this. `None` during its creation.
    pub(crate) confirmed: Option<Lsn>,
    /// The size of the log that it keeps.
    pub(crate) kept_bytes: Option<i64>,
    /// The end of the part of the log that is on the disk.
    pub(crate) end_of_log: Lsn,
}

/// What the database's settings for standbys mean for a slot.
#[derive(Deserialize)]
pub(crate) struct Standbys {
    /// Whether `synchronous_standby_names` takes the slot's reader for a standby.
    pub(crate) counts_reader: bool,
    /// The slots in `synchronized_standby_slots` that nobody reads. The slot sends nothing meanwhile.
    pub(crate) absent: Vec<String>,
}

impl Connection {
    pub(crate) async fn standbys(&mut self, slot: &str) -> Result<Standbys> {
        let sql = format!(
            r#"SELECT strpos(names, '*') > 0
                          OR strpos(lower(names), lower(current_setting('application_name'))) > 0
                          AS counts_reader,
                      ARRAY(SELECT lower(btrim(entry, ' "'))
                            FROM unnest(string_to_array(awaited, ',')) entry, pg_replication_slots own
                            WHERE own.slot_name = {} AND to_jsonb(own)->>'failover' = 'true'
                            EXCEPT SELECT slot_name::text FROM pg_replication_slots WHERE active
                            ORDER BY 1) AS absent
               FROM current_setting('synchronous_standby_names') names,
                    current_setting('synchronized_standby_slots', true) awaited"#,
            literal(slot)
        );
        self.select_one(&sql).await
    }

    /// The ids of the transactions that have written something, and have not told their clients of
    /// their end yet.
    pub(crate) async fn running_transactions(&mut self) -> Result<BTreeSet<String>> {
        let sql = "SELECT transactionid FROM pg_locks WHERE locktype = 'transactionid' AND granted";
        Ok(self.query(sql).await?.into_iter().flatten().collect())
    }

    /// Fails if the server is a standby. Its log and its slots may be behind those of the primary.
    pub(crate) async fn require_primary(&mut self) -> Result<()> {
        if self.value("SELECT pg_is_in_recovery()").await? == "t" {
            let why = "the database is a standby, and a capture needs the primary";
            return Err(Failure::Refused(why.to_owned()));
        }
        Ok(())
    }

    pub(crate) async fn slot(&mut self, name: &str) -> Result<Option<Slot>> {
        // Subtracting `0/0` makes a number of a position.
        let sql = format!(
            "SELECT coalesce(plugin = 'pgoutput' AND database = current_database(), false) AS is_usable,
                    active AS is_active,
                    coalesce(wal_status = 'lost', false)
                        OR to_jsonb(slot)->>'invalidation_reason' IS NOT NULL AS is_invalidated,
                    to_jsonb(slot)->'invalidation_reason' AS invalidation_reason,
                    to_jsonb(slot)->'failover' AS fails_over,
                    confirmed_flush_lsn - '0/0' AS confirmed,
                    pg_current_wal_lsn() - restart_lsn AS kept_bytes,
                    pg_current_wal_flush_lsn() - '0/0' AS end_of_log
             FROM pg_replication_slots slot WHERE slot_name = {}",
            literal(name)
        );
        Ok(self.select(&sql).await?.pop())
    }

    pub(crate) async fn drop_slot(&mut self, name: &str) -> Result<()> {
        self.query(&format!("SELECT pg_drop_replication_slot({})", literal(name))).await?;
        Ok(())
    }

    /// Ends the other connections that have this one's user and application name, and waits for
    /// that. After the loss of a broker, its connection would hold the slot until a timeout.
    pub(crate) async fn end_predecessors(&mut self) -> Result<()> {
        self.query(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
             WHERE application_name = current_setting('application_name')
               AND usename = session_user AND pid <> pg_backend_pid()",
        )
        .await?;
        Ok(())
    }
}
