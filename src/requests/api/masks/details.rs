//! A topic's pseudonyms and its list of what readers get, from its settings and the broker's master keys.

use std::time::Duration;

use tokio::time::timeout;

use crate::api::context::Context;
use vltava_client::admin::settings::alter_request;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks::{EXCEPT, KEY_TAG, KEY_TYPE, PSEUDONYM_TAGS, SECRET, listed};
use vltava_metadata::mirrors::secret_key;
use vltava_protocol::extensions::mirror_resource::REPORT;
use vltava_protocol::mirrors::resource_with;
use vltava_registry::Details;
use vltava_schemas::framing::{KEY_HEADER, VALUE_HEADER};
use vltava_schemas::masking::Approval;

/// The longest wait until the metadata has the fingerprint of a new secret.
const NOTE_MAX: Duration = Duration::from_secs(1);

/// How one reader gets the parts of a topic's records.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) fields: Details,
    /// The tag of keys without a schema, as an index of [`Details::pseudonyms`].
    pub(super) key_tag: Option<usize>,
    pub(super) are_keys_numbers: bool,
    pub(super) headers: Approval,
    /// Whether a value that cannot be masked yet is served empty, and marked so that the reader can wait for it.
    pub(super) marks_withheld: bool,
}

impl Parts {
    /// The parts for a reader who may not see the tags `hidden`. The error says why that reader must wait.
    pub(super) async fn of(
        context: &Context,
        settings: &ConfigMap,
        hidden: &[String],
    ) -> Result<Self, String> {
        let mut tags = listed(settings, PSEUDONYM_TAGS);
        tags.retain(|tag| hidden.iter().any(|it| it == tag));
        let approval = match listed(settings, EXCEPT) {
            items if items.is_empty() => Approval::All,
            items => Approval::Paths(items.into_iter().map(str::to_owned).collect()),
        };
        let key_tag = listed(settings, KEY_TAG).pop();
        let keys = approval.of("key");
        let keys = if keys.is_listed() || key_tag.is_some() { Approval::All } else { keys };
        let pseudonyms =
            if tags.is_empty() { Vec::new() } else { keys_of(context, settings, &tags).await? };
        Ok(Self {
            fields: Details { pseudonyms, keys, values: approval.of("value") },
            key_tag: tags.iter().position(|tag| Some(*tag) == key_tag),
            marks_withheld: false,
            are_keys_numbers: listed(settings, KEY_TYPE) == ["long"],
            headers: approval.of("header"),
        })
    }

    pub(super) fn shows_header(&self, name: &[u8]) -> bool {
        match &self.headers {
            // The pseudonym of a whole key has no schema.
            _ if name == KEY_HEADER.as_bytes() => self.key_tag.is_none(),
            Approval::Paths(all) => {
                name == VALUE_HEADER.as_bytes() || all.iter().any(|it| it.as_bytes() == name)
            }
            Approval::All => true,
        }
    }
}

/// The key of each tag, if this broker has the secret that the cluster has used so far.
async fn keys_of(
    context: &Context,
    settings: &ConfigMap,
    tags: &[&str],
) -> Result<Vec<(String, [u8; 32])>, String> {
    let secret = listed(settings, SECRET)
        .pop()
        .ok_or(format!("the topic has {PSEUDONYM_TAGS}, but no {SECRET}"))?;
    let masters = context.logs.as_ref().ok_or("this node is no broker")?.master_keys();
    let fingerprint = || {
        let digest = masters.derive(secret, "fingerprint")?;
        Ok::<_, String>(u64::from_be_bytes(std::array::from_fn(|at| digest[at])).to_string())
    };
    let known = || context.image().configs.copies().get(&secret_key(secret)).cloned();
    if known().is_none() {
        let report =
            resource_with((REPORT, secret), "secret", [("fingerprint", Some(fingerprint()?))]);
        let noting = async {
            drop(context.controller.send(alter_request(vec![report])).await);
            drop(context.shown.subscribe().wait_for(|_| known().is_some()).await);
        };
        timeout(NOTE_MAX, noting)
            .await
            .map_err(|_| "the controller has not stored the secret's fingerprint yet")?;
    }
    let key = |tag: &&str| {
        Ok((
            (*tag).to_owned(),
            masters.derive(secret, &format!("pseudonym {}", tag.to_ascii_lowercase()))?,
        ))
    };
    // The file may change at any moment.
    let before = fingerprint()?;
    let keys = tags.iter().map(key).collect();
    let after = fingerprint()?;
    if before == after && known() == Some(after) {
        keys
    } else {
        Err(format!(
            "this broker's master key {secret} is not the one that has made the pseudonyms so far"
        ))
    }
}
