//! Notices that a topic's mask hides more than when its table got some rows, although its tags are
//! the same: a field has got a tag, fewer fields are approved, or the keys have become pseudonyms.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::actor::compute;
use crate::catalog::Entries;
use crate::commit::Moment;
use crate::table::Table;
use vltava_metadata::masks::{self, EXCEPT, KEY_TAG};
use vltava_metadata::{Image, tables};
use vltava_protocol::json::encode;
use vltava_registry::{MaskedFields, MaskedTopic};
use vltava_requests::api::context::Context;
use vltava_requests::api::masks::strategies;

/// The property of a masked table with what any of its rows may show.
pub(crate) const SHOWN: &str = "vltava.shown";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Shown {
    /// The fields without a masked tag.
    fields: BTreeSet<String>,
    /// The items of `masked.except`; `None` without that setting.
    approved: Option<BTreeSet<String>>,
    has_real_keys: bool,
}

/// What a topic's mask does now.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Mask {
    shown: Shown,
    tagged_fields: BTreeSet<String>,
}

impl Mask {
    /// The mask of the table of `topic`; `None` if it has none.
    pub(crate) async fn of(context: &Context, image: &Image, topic: &str) -> Result<Option<Self>> {
        let tags = Vec::from_iter(tables::masked_tags(image, topic).map(str::to_owned));
        let Some(settings) = masks::settings_of(image, topic).filter(|_| !tags.is_empty()) else {
            return Ok(None);
        };
        let loaded = context.schemas.latest().await;
        let loaded = loaded.ok_or("this broker cannot catch up with the schemas topic")?;

        let name = topic.to_owned();
        let [key_strategy, value_strategy] = strategies(settings);
        let fields = compute(move || {
            let topic = MaskedTopic {
                name: &name,
                hidden: &tags,
                details: None,
                key_strategy,
                value_strategy,
            };
            MaskedFields::of(&loaded.state, topic)
        })
        .await?;

        let listed = masks::listed(settings, EXCEPT);
        let approved = listed.iter().filter(|item| **item != "none").map(|item| (*item).to_owned());
        let shown = Shown {
            fields: fields.clear,
            approved: if listed.is_empty() { None } else { Some(approved.collect()) },
            has_real_keys: masks::listed(settings, KEY_TAG).is_empty(),
        };
        Ok(Some(Self { shown, tagged_fields: fields.tagged }))
    }

    fn hides_more_than(&self, earlier: &Shown) -> bool {
        let approves_less = match (&self.shown.approved, &earlier.approved) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(now), Some(before)) => before.iter().any(|item| !is_approved(item, now)),
        };
        approves_less
            || !self.tagged_fields.is_disjoint(&earlier.fields)
            || (earlier.has_real_keys && !self.shown.has_real_keys)
    }
}

fn is_approved(item: &str, approved: &BTreeSet<String>) -> bool {
    let covers = |other: &String| other.strip_suffix('*').is_some_and(|it| item.starts_with(it));
    approved.contains(item) || approved.iter().any(covers)
}

impl Shown {
    fn add(&mut self, other: &Self) {
        self.fields.extend(other.fields.iter().cloned());
        self.approved = self.approved.as_ref().zip(other.approved.as_ref()).map(|(a, b)| a | b);
        self.has_real_keys |= other.has_real_keys;
    }
}

impl<E: Entries> Table<'_, E> {
    /// Commits that no tag is masked in all rows, if some rows may show what `mask` hides.
    pub(crate) async fn compare_with(&mut self, mask: &Mask, moment: Moment) -> Result<()> {
        let has_masked_rows = self.mark.masked.as_ref().is_some_and(|tags| !tags.is_empty());
        if has_masked_rows && self.shown()?.is_some_and(|shown| mask.hides_more_than(&shown)) {
            let mut change = self.no_change();
            change.mark.masked = Some(BTreeSet::new());
            self.commit(&change, moment).await?;
        }
        Ok(())
    }

    /// Commits what the rows will show, before new ones are written with `mask`. The rows of an
    /// earlier release are taken to have that mask too.
    pub(crate) async fn note_shown(
        &mut self,
        mask: &Mask,
        has_new_records: bool,
        moment: Moment,
    ) -> Result<()> {
        let before = self.shown()?;
        let has_rows = self.mark.masked.is_some();
        let mut after = mask.shown.clone();
        if has_rows && let Some(before) = &before {
            after.add(before);
        }

        let is_due = has_new_records || (has_rows && before.is_none());
        if is_due && before.as_ref() != Some(&after) {
            let mut change = self.no_change();
            change.properties.insert(SHOWN.to_owned(), encode(&after));
            self.commit(&change, moment).await?;
        }
        Ok(())
    }

    fn shown(&self) -> Result<Option<Shown>> {
        let Some(json) = self.metadata.properties.get(SHOWN) else { return Ok(None) };
        let changed = |_| format!("its property {SHOWN} was changed");
        Ok(Some(serde_json::from_str(json).map_err(changed)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::has_all;

    fn names(list: &str) -> BTreeSet<String> {
        list.split_whitespace().map(str::to_owned).collect()
    }

    fn mask(clear: &str, tagged: &str, approved: Option<&str>) -> Mask {
        let shown =
            Shown { fields: names(clear), approved: approved.map(names), has_real_keys: true };
        Mask { shown, tagged_fields: names(tagged) }
    }

    #[test]
    fn only_a_mask_that_hides_what_rows_show_hides_more() {
        let first = mask("name mail", "ssn", None).shown;
        assert!(!mask("name mail", "ssn new", None).hides_more_than(&first));
        assert!(mask("name", "ssn mail", None).hides_more_than(&first));
        assert!(mask("name mail", "ssn", Some("value.name")).hides_more_than(&first));

        let mut with_pseudonyms = mask("name mail", "ssn", None);
        with_pseudonyms.shown.has_real_keys = false;
        assert!(with_pseudonyms.hides_more_than(&first));

        let listed = mask("", "", Some("key value.name")).shown;
        assert!(!mask("", "", Some("key value.*")).hides_more_than(&listed));
        assert!(mask("", "", Some("value.*")).hides_more_than(&listed));
    }

    #[test]
    fn the_samples_of_all_releases_are_read_without_loss() {
        let again = |json: &str| encode(&serde_json::from_str::<Shown>(json).unwrap());
        vltava_testing::json::check_json("iceberg-shown", again, has_all);
    }
}
