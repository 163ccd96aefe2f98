//! Carries out an operator's *order* for one Iceberg table: to set properties, to move it to
//! another catalog, to dismiss a report, or to erase rows. An erasure can take long, so it goes in
//! steps, between which the table's writer can go on. An order that does not *execute* is a dry run.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::Result;
use crate::actor::Shared;
use crate::catalog::Entries;
use crate::catalog::remote::METADATA_CLEANUP;
use crate::commit::Change;
use crate::erasure::Erasure;
use crate::iceberg::metadata::Properties;
use crate::retention::{self, DAYS, GC_ENABLED};
use crate::table::{ENCRYPTION, MERGE_ENABLED, Table};
use crate::writer::moment;
use vltava_protocol::tables::{Entry, Order, SUCCEEDS, Task};
use vltava_requests::api::context::Context;

/// The time after which an erasure begins no further file in one step.
const STEP: Duration = Duration::from_secs(20);
/// The most bytes of all properties together. Each commit writes them all again.
const PROPERTY_BYTES_MAX: usize = 64 << 10;

type Open<'a> = Table<'a, Arc<Context>>;

/// Waits until `deadline`, or until there is an order for a table whose name is `wanted`.
pub(crate) async fn pause(context: &Context, deadline: Instant, wanted: impl Fn(&str) -> bool) {
    let orders = &context.tables.orders;
    while !orders.open().keys().any(|name| wanted(name))
        && timeout_at(deadline, orders.arrivals.notified()).await.is_ok()
    {}
}

/// The erasure that is under way, with the id of its order and the folder of its table.
#[derive(Default)]
pub(crate) struct Job {
    unfinished_erasure: Option<([String; 2], Erasure)>,
}

impl Job {
    /// Takes the next step of an order, and reports its outcome after the last one.
    pub(crate) async fn advance(&mut self, shared: &Shared, name: &str, order: &Order) {
        let outcome =
            Box::pin(self.step(shared, name, order)).await.map_err(|why| format!("{name}: {why}"));
        shared.context().tables.orders.end(name, order, outcome.transpose());
    }

    /// Takes one step of an order. Returns the report for the operator, or `None` if more steps are
    /// needed.
    async fn step(&mut self, shared: &Shared, name: &str, order: &Order) -> Result<Option<String>> {
        // Take the last step's erasure out, so that any other order, or an error, drops it.
        let unfinished = self.unfinished_erasure.take();
        shared.ownership.confirm().await?;
        let open = Table::open(&shared.catalog, name);
        let executes = order.executes;
        let (columns, values, containing) = match &order.task {
            Task::Set(properties) => {
                return set_properties(&mut open.await?, properties, executes).await.map(Some);
            }
            Task::Move => return move_to_remote(&mut open.await?, executes).await.map(Some),
            Task::Dismiss => return dismiss_report(&mut open.await?, executes).await.map(Some),
            Task::KeepProperties => {
                return shared.catalog.keep_properties(name, executes).await.map(Some);
            }
            Task::Erase { columns, values, containing } => (columns, values, *containing),
        };
        let mut table = open.await?;

        // An erasure builds files, which only a limited number of writers may do at a time.
        let _buffer = shared.buffers.acquire().await?;
        // Continue the erasure of the last step if it is of the same order and table.
        let id = [order.id.clone(), table.folder.url.clone()];
        let mut erasure = match unfinished.filter(|(unfinished_id, _)| *unfinished_id == id) {
            Some((_, erasure)) => erasure,
            None => Erasure::new(columns, values, containing, order.executes)?,
        };
        let report =
            erasure.advance(&mut table, Instant::now() + STEP, || moment(shared.context())).await?;
        if report.is_none() {
            self.unfinished_erasure = Some((id, erasure));
        }
        Ok(report)
    }
}

/// Whether an operator is not allowed to set the property `name`.
pub(crate) fn is_fixed(name: &str) -> bool {
    (name.starts_with("vltava.") && ![DAYS, MERGE_ENABLED, SUCCEEDS].contains(&name))
        || ["", "format-version", ENCRYPTION].contains(&name)
}

/// Checks `properties`, and commits them if `executes` is set. An empty value removes a property.
///
/// Returns the report for the operator, which lists the properties that the table has afterwards.
async fn set_properties(
    table: &mut Open<'_>,
    properties: &Properties,
    executes: bool,
) -> Result<String> {
    for (name, value) in properties {
        if is_fixed(name) {
            return Err(format!("there is no property {name} that an operator may set").into());
        }
        let is_flag = [MERGE_ENABLED, GC_ENABLED].contains(&name.as_str());
        if is_flag && !["true", "false", ""].contains(&value.as_str()) {
            return Err(format!("{name} must be true or false").into());
        }
    }

    let mut after = table.metadata.clone();
    after.properties.extend(properties.clone());
    after.properties.retain(|name, value| !value.is_empty() && !is_fixed(name));
    let mut report =
        String::from_iter(after.properties.iter().map(|(name, value)| format!("{name}={value}\n")));
    // Without any properties to set, the order only lists the present ones.
    if !properties.is_empty() {
        // Refuse values with which the writer could not work out what expires. Only the error is
        // of interest, so any retention will do.
        let retention_ms = 0;
        retention::expiry_times(&after, retention_ms)?;
        if let Some(days) = retention::days(&after, table.mark.kind)? {
            report += &format!(
                "Rows that the table got more than {days} days ago are dropped, for good.\n"
            );
        }
        if report.len() > PROPERTY_BYTES_MAX {
            return Err(
                format!("its properties may have at most {PROPERTY_BYTES_MAX} bytes").into()
            );
        }
    }

    if executes {
        let change = Change { properties: properties.clone(), ..table.no_change() };
        table.commit(&change, moment(&table.catalog.entries)).await?;
        report += "Done.\n";
    }
    Ok(if report.is_empty() { "No property is set.\n".to_owned() } else { report })
}

/// Forgets why a table of last values may differ from its source, or only lists the reasons unless
/// `executes` is set. Returns the report for the operator.
async fn dismiss_report(table: &mut Open<'_>, executes: bool) -> Result<String> {
    let name = table.name.clone();
    let mut change = table.no_change();
    let Some(reasons) = change.mark.stale.take() else {
        return Ok(format!("{name} does not report that it may differ from its source.\n"));
    };
    if !executes {
        return Ok(format!("{name} would no longer report: {reasons}\n"));
    }

    table.commit(&change, moment(&table.catalog.entries)).await?;
    Ok(format!("{name} no longer reports: {reasons}\n"))
}

/// Moves a table from the cluster's own catalog to the remote one, or only checks that this is
/// possible unless `executes` is set. Returns the report for the operator.
async fn move_to_remote(table: &mut Open<'_>, executes: bool) -> Result<String> {
    let catalog = table.catalog;
    let name = table.name.clone();
    let remote = catalog.remote.as_ref().ok_or("give all brokers an iceberg.catalog.uri first")?;

    // For a table that has moved already, only the report is left.
    if !table.entry.is_external {
        if remote.load(&name).await?.is_some() {
            return Err(
                "the catalog of iceberg.catalog.uri already has a table of that name".into()
            );
        }
        if !executes {
            return Ok(format!(
                "{name} would leave the cluster's catalog, for good. Its files stay where they are.\n"
            ));
        }

        // Have the other catalog delete its old metadata files, unless the table says otherwise.
        let unset = METADATA_CLEANUP
            .iter()
            .filter(|(name, _)| !table.metadata.properties.contains_key(*name));
        let properties = unset.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        set_properties(table, &properties, executes).await?;

        // The changed entry begins the move, and opening the table finishes it or takes it back.
        let moving =
            Entry { is_external: true, claimed: Some(table.mark.sequence), ..table.entry.clone() };
        catalog.entries.swap(&name, Some(&table.entry), &moving).await?;
        if !Table::open(catalog, &name).await?.entry.is_external {
            return Err("the catalog of iceberg.catalog.uri has not registered the table".into());
        }
    }
    Ok(format!("{name} is in the catalog of iceberg.catalog.uri.\n"))
}
