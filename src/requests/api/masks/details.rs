//! A topic's pseudonyms and its list of the fields that readers may get, from its settings and the
//! broker's master keys.
//!
//! Fields of a schema can carry tags, such as `PII`, and are masked for readers without the right
//! to the tag. A pseudonym is one way to mask: equal values get equal replacements, which are
//! computed with a secret key.

use std::time::Duration;

use tokio::time::timeout;

use super::letters::{self, Selection};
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
pub(super) struct MaskRules {
    /// The pseudonyms, and the fields of keys and values that may be shown.
    pub(super) fields: Details,
    /// The tag of keys without a schema, as an index of [`Details::pseudonyms`].
    pub(super) key_tag: Option<usize>,
    /// Whether keys without a schema are numbers of eight bytes, whose pseudonyms are numbers too.
    pub(super) are_keys_numbers: bool,
    /// The headers that may be shown.
    pub(super) headers: Approval,
    /// Whether a value that cannot be masked yet is served empty, and marked so that the reader can wait for it.
    pub(super) marks_withheld: bool,
    /// The dead letters to mask, if the other records are to stay as they are.
    pub(super) letters: Option<Selection>,
}

impl MaskRules {
    /// Returns how to mask the topic for a reader who may not see the tags `hidden`: which tags get
    /// pseudonyms, and what of keys, values and headers may be shown. The error says why that
    /// reader must wait.
    pub(super) async fn for_reader(
        context: &Context,
        settings: &ConfigMap,
        hidden: &[String],
    ) -> Result<Self, String> {
        let mut pseudonym_tags = listed(settings, PSEUDONYM_TAGS);
        pseudonym_tags.retain(|tag| hidden.iter().any(|hidden_tag| hidden_tag == tag));

        // `masked.except` lists the only paths that are shown. Without it, no list restricts them.
        let shown = match listed(settings, EXCEPT) {
            items if items.is_empty() => Approval::All,
            items => Approval::Paths(items.into_iter().map(str::to_owned).collect()),
        };

        // A topic can give one tag to its keys as a whole. Such keys have no schema, and so no
        // fields to which the list could apply.
        let whole_key_tag = listed(settings, KEY_TAG).pop();
        let shown_of_keys = shown.for_field("key");
        let is_whole_key_shown = shown_of_keys.is_listed();
        let keys = if is_whole_key_shown || whole_key_tag.is_some() {
            Approval::All
        } else {
            shown_of_keys
        };

        let pseudonyms = if pseudonym_tags.is_empty() {
            Vec::new()
        } else {
            derive_pseudonym_keys(context, settings, &pseudonym_tags).await?
        };
        Ok(Self {
            fields: Details { pseudonyms, keys, values: shown.for_field("value") },
            // `None` if this reader gets no pseudonyms for that tag.
            key_tag: pseudonym_tags.iter().position(|tag| Some(*tag) == whole_key_tag),
            // The caller sets this for the writer of a table.
            marks_withheld: false,
            letters: None,
            are_keys_numbers: listed(settings, KEY_TYPE) == ["long"],
            headers: shown.for_field("header"),
        })
    }

    /// Whether the reader gets the header `name` of a record whose key or headers are masked.
    pub(super) fn shows_header(&self, name: &[u8]) -> bool {
        if self.letters.is_some() && name.starts_with(letters::HEADER_PREFIX) {
            return true;
        }
        // The pseudonym of a whole key has no schema.
        if name == KEY_HEADER.as_bytes() {
            return self.key_tag.is_none();
        }
        match &self.headers {
            Approval::Paths(listed) => {
                name == VALUE_HEADER.as_bytes() || listed.iter().any(|path| path.as_bytes() == name)
            }
            Approval::All => true,
        }
    }
}

/// Derives the key for the pseudonyms of each tag from the topic's secret, which is one of the
/// broker's master keys. Returns each tag with its key.
///
/// All brokers must make the same pseudonyms. So the secret's fingerprint is stored in the metadata
/// at its first use, and a broker with another secret gets an error.
async fn derive_pseudonym_keys(
    context: &Context,
    settings: &ConfigMap,
    tags: &[&str],
) -> Result<Vec<(String, [u8; 32])>, String> {
    let secret_name = listed(settings, SECRET).pop().ok_or(format!(
        "the topic has {PSEUDONYM_TAGS}, but no {SECRET}: set that to the name of a master key"
    ))?;
    let masters = context.logs.as_ref().ok_or("this node is no broker")?.master_keys();
    let fingerprint = || {
        // The fingerprint is the first eight bytes of a derived key, as a decimal number.
        let digest = masters.derive(secret_name, "fingerprint")?;
        Ok::<_, String>(u64::from_be_bytes(std::array::from_fn(|index| digest[index])).to_string())
    };
    let stored_fingerprint =
        || context.image().configs.copies().get(&secret_key(secret_name)).cloned();

    // At the secret's first use, ask the controller to store its fingerprint, and wait until this
    // node's metadata has one. `shown` changes with each new metadata image.
    if stored_fingerprint().is_none() {
        let report =
            resource_with((REPORT, secret_name), "secret", [("fingerprint", Some(fingerprint()?))]);
        let noting = async {
            // The response is ignored: what counts is the fingerprint that arrives in the metadata.
            drop(context.controller.send(alter_request(vec![report])).await);
            drop(context.shown.subscribe().wait_for(|_| stored_fingerprint().is_some()).await);
        };
        timeout(NOTE_MAX, noting)
            .await
            .map_err(|_| "the controller has not stored the secret's fingerprint yet")?;
    }

    // The file of master keys may change at any moment, so compare its fingerprint before and
    // after.
    let before = fingerprint()?;
    let keys = tags
        .iter()
        .map(|tag| {
            let key =
                masters.derive(secret_name, &format!("pseudonym {}", tag.to_ascii_lowercase()))?;
            Ok(((*tag).to_owned(), key))
        })
        .collect();
    let after = fingerprint()?;
    if before == after && stored_fingerprint() == Some(after) {
        keys
    } else {
        Err(format!(
            "this broker's master key {secret_name} is not the one that has made the pseudonyms \
             so far: give all brokers the original key"
        ))
    }
}
