//! Previews how many records topics would lose if their mirror were started, or, where no link is named, recovered. It
//! changes nothing.
//!
//! A mirror is a copy of a topic of another cluster, the *source*. Starting one on an existing
//! topic, or recovering a failed one, truncates the records that the source does not have.

use crate::cutting::{self, Cut};
use crate::requests::{Entries, invalid};
use crate::source::Opened;
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::error::ApiError;
use vltava_protocol::mirrors::state::Stored;
use vltava_requests::api::context::Context;

/// Previews the record loss of each of `resources`, which are named `link:topic` and all have the
/// same link. An empty link asks about a recovery. Topics that the action would not apply to get
/// no entries.
pub(super) async fn preview_topics(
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
    let topics: Vec<_> = names
        .iter()
        .map(|name| {
            let topic = image.topics.by_name(name)?;
            // Only a mirrored topic can be recovered, and only one that is not mirrored can be
            // started.
            let applies = mirrors::is_mirrored(&image, name) == is_recovery;
            applies.then_some(topic)
        })
        .collect();

    // Only a start needs a connection to the source.
    let name_at_source = None;
    let asked: Vec<_> =
        topics.iter().flatten().map(|topic| (&*topic.name, name_at_source)).collect();
    let mut source = None;
    if !is_recovery && !asked.is_empty() {
        source = Some(Opened::new(context, &image, link, &asked).await?);
    }

    let mut previews = Vec::new();
    for topic in topics {
        previews.push(match topic {
            Some(topic) => preview_topic(context, &image, topic, source.as_mut()).await,
            None => Ok(Entries::new()),
        });
    }
    Ok(previews)
}

/// Lists how many offsets each partition would lose by a start from `source`, or by a recovery if
/// there is no `source`. The entry `N` has the total for partition N, and `N:parts` divides it into
/// the log's start and end. The total is empty for a partition that another broker leads.
async fn preview_topic(
    context: &Context,
    image: &Image,
    topic: &TopicImage,
    source: Option<&mut Opened>,
) -> Result<Entries, ApiError> {
    // A recovery is previewed as if the operator had given `--truncate`.
    let truncate = true;
    // The state that each partition would get, which says what it may keep.
    let planned: Vec<_> = match source {
        Some(source) => source.plan(context, image, &topic.name).await?.keep,
        None => mirrors::all_stored(image, topic)
            .into_iter()
            .map(|(_, stored)| stored.recovered(truncate))
            .collect(),
    };

    let ids: Vec<_> = topic.registrations().map(|(id, _)| id).collect();
    let mut entries = Entries::new();
    for (id, Stored { keep, keep_from, .. }) in ids.into_iter().zip(planned) {
        // `keep` is the end of the part that the log keeps, and `keep_from` its start. A partition
        // without `keep` is not truncated.
        let Some(keep) = keep else { continue };
        let is_only_replica = cutting::is_only_replica(image, id);
        let loss = match context.partitions.get(&id).filter(|replica| replica.leads()) {
            Some(replica) => replica
                .with_log(move |log| Cut::keeping(log, keep, keep_from, is_only_replica).loss)
                .await
                .ok(),
            None => None,
        };

        let number = id.partition;
        let total = loss.map(|loss| loss.total().to_string());
        entries.push((number.to_string(), Some(total.unwrap_or_default())));
        if let Some(loss) = loss {
            entries.push((format!("{number}:parts"), Some(loss.encode())));
        }
    }
    Ok(entries)
}
