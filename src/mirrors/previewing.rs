//! Previews how many records topics would lose if their mirror were started, or, where no link is named, recovered. It
//! changes nothing.

use crate::cutting::{self, Cut};
use crate::requests::{Entries, invalid};
use crate::source::Opened;
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::error::ApiError;
use vltava_protocol::mirrors::state::Stored;
use vltava_requests::api::context::Context;

/// Previews the record loss of each of `resources`, which are named `link:topic` and all have the same link.
pub(super) async fn all(
    context: &Context,
    resources: &[&str],
) -> Result<Vec<Result<Entries, ApiError>>, ApiError> {
    let link = resources.first().and_then(|first| first.split_once(':')).map(|(link, _)| link);
    let names: Option<Vec<_>> =
        resources.iter().map(|name| name.strip_prefix(link?)?.strip_prefix(':')).collect();
    let (link, names) = link
        .zip(names)
        .ok_or_else(|| invalid("The resource name must have the form link:topic."))?;
    let image = context.image();
    let is_recovery = link.is_empty();
    let topic = |name: &&str| {
        image.topics.by_name(name).filter(|_| mirrors::is_mirrored(&image, name) == is_recovery)
    };
    let topics: Vec<_> = names.iter().map(topic).collect();
    let asked: Vec<_> = topics.iter().flatten().map(|topic| (&*topic.name, None)).collect();
    let mut opened = None;
    if !is_recovery && !asked.is_empty() {
        opened = Some(Opened::new(context, &image, link, &asked).await?);
    }
    let mut all = Vec::new();
    for topic in topics {
        all.push(match topic {
            Some(topic) => one(context, &image, topic, opened.as_mut()).await,
            None => Ok(Entries::new()),
        });
    }
    Ok(all)
}

/// The number of records that each partition would lose; unknown for those that other brokers lead.
async fn one(
    context: &Context,
    image: &Image,
    topic: &TopicImage,
    source: Option<&mut Opened>,
) -> Result<Entries, ApiError> {
    let recovered = |(_, stored): (_, Stored)| stored.recovered(true);
    let kept: Vec<_> = match source {
        Some(source) => source.plan(context, image, &topic.name).await?.keep,
        None => mirrors::all_stored(image, topic).into_iter().map(recovered).collect(),
    };
    let ids: Vec<_> = topic.registrations().map(|(id, _)| id).collect();
    let mut entries = Entries::new();
    for (id, Stored { keep, keep_from, .. }) in ids.into_iter().zip(kept) {
        let Some(keep) = keep else { continue };
        let is_alone = cutting::is_alone(image, id);
        let loss = match context.partitions.get(&id).filter(|replica| replica.leads()) {
            Some(it) => {
                it.with_log(move |log| Cut::of(log, keep, keep_from, is_alone).loss).await.ok()
            }
            None => None,
        };
        let number = id.partition;
        let total = loss.map(|loss| loss.total().to_string());
        entries.push((number.to_string(), Some(total.unwrap_or_default())));
        entries.extend(loss.map(|loss| (format!("{number}:parts"), Some(loss.encode()))));
    }
    Ok(entries)
}
