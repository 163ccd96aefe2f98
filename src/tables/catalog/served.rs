//! Iceberg's REST protocol for the readers of the cluster's own catalog. A user sees the tables of the topics that it
//! may read, and learns nothing of the others.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::folder::Folder;
use crate::iceberg::metadata::Metadata;
use crate::mark::Mark;
use crate::table::mark_in;
use crate::writer::masked_tags;
use vltava_metadata::tables;
use vltava_network::http::Head;
use vltava_protocol::tables::{Entry, split_name};
use vltava_registry::Answer;
use vltava_registry_actor::Registry;
use vltava_requests::api::schemas::Caller;

const ROOT: &str = "/iceberg/";
const CLIENT_ID: &str = "vltava-catalog";
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

/// Whether the catalog handles requests for `path`.
pub fn serves(path: &str) -> bool {
    path.starts_with(ROOT)
}

/// An error as the clients of a catalog expect it.
pub fn error(status: u16, kind: &str, message: &str) -> Answer {
    let body = json!({"error": {"code": status, "type": kind, "message": message}});
    Answer { status, body: body.to_string().into() }
}

fn unavailable(why: &str) -> Answer {
    error(503, "ServiceUnavailableException", why)
}

/// Answers a request with the rights of `caller`.
pub async fn answer(registry: &Registry, caller: &Caller, head: &Head) -> Answer {
    match (Reader { registry, caller }).route(head).await {
        Ok(_) if head.method == "HEAD" => Answer { status: 204, body: Vec::new() },
        Ok(body) => Answer { status: 200, body },
        Err(refusal) => refusal,
    }
}

/// One client of the catalog, with its permissions.
struct Reader<'a> {
    registry: &'a Registry,
    caller: &'a Caller,
}

impl Reader<'_> {
    /// Handles one request of Iceberg's REST protocol by its path. Returns the JSON body of the
    /// answer, or the error to send.
    async fn route(&self, head: &Head) -> Result<Vec<u8>, Answer> {
        if !matches!(head.method.as_str(), "GET" | "HEAD") {
            let why = "This catalog is only for reading, and gives out no tokens: see docs/lake/tables.md";
            return Err(error(403, "ForbiddenException", why));
        }

        let path = head.path.trim_start_matches(ROOT).trim_end_matches('/');
        let content: Value = match Vec::from_iter(path.split('/'))[..] {
            ["v1", "config"] => json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS}),
            ["v1", "namespaces"] => {
                // Namespaces are not nested, so there are none under any parent.
                let has_parent = head
                    .target()
                    .split(['?', '&'])
                    .any(|parameter| parameter.starts_with("parent=") && parameter != "parent=");

                // The user sees the namespaces of its tables, and the one for new tables. The
                // protocol has each namespace as a list of its levels.
                let names = self.visible_tables().await?;
                let configured = self.configured_namespace();
                let mut namespaces = BTreeSet::new();
                if !has_parent {
                    namespaces.extend(names.iter().map(|name| [split_name(name).0]));
                    namespaces.insert([configured.as_str()]);
                }
                json!({"namespaces": namespaces})
            }
            ["v1", "namespaces", namespace] => {
                // Only to fail if the namespace does not exist for this user.
                self.tables_in(namespace).await?;
                json!({"namespace": [namespace], "properties": {}})
            }
            ["v1", "namespaces", namespace, "tables"] => {
                json!({"identifiers": self.tables_in(namespace).await?})
            }
            ["v1", "namespaces", namespace, "tables", table] => {
                return self.table(&format!("{namespace}.{table}")).await;
            }
            _ => return Err(error(404, "NotFoundException", "The catalog has no such path")),
        };
        Ok(content.to_string().into())
    }

    /// The namespace for new tables, which exists even while it is empty.
    fn configured_namespace(&self) -> String {
        self.registry.context().config.load().iceberg_namespace().to_owned()
    }

    /// Whether the table exists in the cluster's own catalog, and the caller may read its topic.
    async fn sees(&self, entry: &Entry) -> Result<bool, Answer> {
        if entry.is_external || entry.metadata.is_none() {
            return Ok(false);
        }
        let may = self.registry.may_read(self.caller, CLIENT_ID, &entry.topic).await;
        may.ok_or_else(|| unavailable("The permissions cannot be checked now"))
    }

    async fn visible_tables(&self) -> Result<Vec<String>, Answer> {
        let mut names = Vec::new();
        for (name, entry) in tables::entries(&self.registry.context().image()) {
            if self.sees(&entry).await? {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    /// The identifiers of the visible tables in `namespace`. Fails if that namespace does not exist
    /// for the caller.
    async fn tables_in(&self, namespace: &str) -> Result<Vec<Value>, Answer> {
        let mut names = self.visible_tables().await?;
        names.retain(|name| split_name(name).0 == namespace);
        if names.is_empty() && namespace != self.configured_namespace() {
            return Err(error(404, "NoSuchNamespaceException", "There is no such namespace"));
        }
        Ok(names
            .iter()
            .map(|name| json!({"namespace": [namespace], "name": split_name(name).1}))
            .collect())
    }

    /// Returns the body of the answer that loads the table `name`: its current metadata file,
    /// wrapped in the fields of the protocol. The file is passed on as the store has it.
    async fn table(&self, name: &str) -> Result<Vec<u8>, Answer> {
        let context = self.registry.context();
        let not_found = "There is no such table, or this user may not read its topic";
        // The loop repeats only if the table gets a new metadata file during the read.
        loop {
            let entry = match tables::entry(&context.image(), name) {
                Some(entry) if self.sees(&entry).await? => entry,
                _ => return Err(error(404, "NoSuchTableException", not_found)),
            };
            // The object storage in which the tables are.
            let lake = context
                .tables
                .lake
                .get()
                .cloned()
                .ok_or_else(|| unavailable("This broker has no iceberg.location"))?;

            let url = entry.metadata.as_deref().unwrap_or_default();
            let json_prefix =
                format!(r#"{{"metadata-location":{},"config":{{}},"metadata":"#, json!(url));
            match (Folder { lake, url: entry.folder.clone() }).find(url).await {
                Ok(Some(file)) => {
                    let metadata = serde_json::from_slice::<Metadata>(&file).ok();
                    let mark = metadata.and_then(|metadata| mark_in(&metadata).ok());
                    check_masks(mark.as_ref(), &masked_tags(&context.image(), &entry.topic))?;
                    mark.as_ref().map_or(Ok(()), check_refill)?;
                    return Ok([json_prefix.as_bytes(), &file, b"}"].concat());
                }
                // Later commits have removed the file meanwhile, so try the newer entry.
                Ok(None) if tables::entry(&context.image(), name).as_ref() != Some(&entry) => {}
                Ok(None) => return Err(unavailable(&format!("The store lacks {url}"))),
                Err(failure) => return Err(unavailable(&failure.to_string())),
            }
        }
    }
}

/// Refuses a table that is being filled again, since a query would get only a part of its rows.
fn check_refill(mark: &Mark) -> Result<(), Answer> {
    match mark.offsets_to_refill() {
        0 => Ok(()),
        lacking => Err(unavailable(&format!(
            "The table is being filled again for a new mask, and still lacks {lacking} offsets. Try \
             again later: `vltava tables` shows how far it is"
        ))),
    }
}

/// Refuses the table with this `mark` if rows of it have fields of the `masked_tags` in clear.
fn check_masks(mark: Option<&Mark>, masked_tags: &BTreeSet<String>) -> Result<(), Answer> {
    if masked_tags.is_empty() {
        return Ok(());
    }
    let mark = mark.ok_or_else(|| unavailable("The table does not tell what its rows mask"))?;
    let Some(tag) = mark.unmasked_tag(masked_tags) else { return Ok(()) };
    let why = format!(
        "The table has earlier rows in which the tag {tag} is not masked. Rebuild it, or add the tag \
         to iceberg.unmasked.tags: see docs/lake/tables.md"
    );
    Err(error(403, "ForbiddenException", &why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_refused_until_its_refill_ends() {
        let mut mark = Mark { refill_ends: [(0, 5), (1, 2)].into(), ..Mark::default() };
        mark.positions.entry(0).or_default().offset = 9;
        let refusal = check_refill(&mark).err().unwrap();
        assert_eq!(refusal.status, 503);
        assert!(String::from_utf8_lossy(&refusal.body).contains("lacks 2 offsets"));

        mark.follow_refill(true);
        assert!(check_refill(&mark).is_ok());
    }
}
