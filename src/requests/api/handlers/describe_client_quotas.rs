//! DescribeClientQuotas (48), versions 0–1: lists the quotas that match a filter (KIP-546).
//!
//! A filter names entity types. With `strict` an entity may have no others. The response has the configured quotas, not
//! the one that applies to a client: that is the first of eight levels (`quotas::limits`).

use std::collections::BTreeMap;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_metadata::quotas::{ClientQuotasImage, QuotaEntity, QuotaMap};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::java;
use vltava_protocol::wire::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData,
    EntryData, ValueData,
};
use vltava_quotas::keys;

/// The filter match type for exactly one entity name.
const EXACT: i8 = 0;
/// The filter match type for the default entity.
const DEFAULT: i8 = 1;
/// The filter match type for any entity name, and the default entity.
const SPECIFIED: i8 = 2;

/// The filter per entity type: `None` matches any name or the default, `Some(None)` only the default, else this name.
type Filter<'a> = BTreeMap<&'a str, Option<Option<&'a str>>>;

pub(crate) async fn handle(
    call: Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(code) = call.check_cluster(&permissions::DESCRIBE_QUOTAS).await {
        return refused(&ApiError::new(code, code.message()));
    }
    match parse_filter(&request.components) {
        Ok(filter) => {
            let image = call.context.image();
            DescribeClientQuotasResponse {
                error_message: None,
                entries: Some(matching(&image.client_quotas, &filter, request.strict)),
                ..Default::default()
            }
        }
        Err(error) => refused(&error),
    }
}

fn refused(error: &ApiError) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        entries: None,
        ..Default::default()
    }
}

/// Parses the filter of a request into the name that it requires for each entity type. The errors
/// are Kafka's, in Kafka's order.
fn parse_filter(components: &[ComponentData]) -> Result<Filter<'_>, ApiError> {
    let invalid = |why: String| ApiError::new(ErrorCode::InvalidRequest, why);
    let mut filter = Filter::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return Err(invalid("Invalid empty entity type.".to_owned()));
        }
        if filter.contains_key(kind) {
            return Err(invalid(format!("The filter has the entity type {kind} twice.")));
        }
        if ![keys::USER, keys::CLIENT_ID, keys::IP].contains(&kind) {
            let why = format!("Unsupported entity type {kind}");
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
        }

        let name = component.r#match.as_deref();
        // `None` accepts any name, and `Some(None)` only the default entity.
        let required_name = match (component.match_type, name) {
            (EXACT, Some(name)) => Some(Some(name)),
            (EXACT, None) => {
                let why = "A filter for an exact name needs that name.";
                return Err(invalid(why.to_owned()));
            }
            (DEFAULT, None) => Some(None),
            (SPECIFIED, None) => None,
            (DEFAULT | SPECIFIED, Some(_)) => {
                let match_type =
                    if component.match_type == DEFAULT { "DEFAULT" } else { "SPECIFIED" };
                return Err(invalid(format!(
                    "Request specified MATCH_TYPE_{match_type}, but also specified a match string."
                )));
            }
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        filter.insert(kind, required_name);
    }

    if filter.contains_key(keys::IP) && filter.len() > 1 {
        return Err(invalid(
            "Invalid entity filter component combination: ask for addresses, or for users and clients."
                .to_owned(),
        ));
    }
    Ok(filter)
}

/// The entities that match the filter, with their quotas. With `strict`, an entity may have no
/// further types.
fn matching(quotas: &ClientQuotasImage, filter: &Filter<'_>, strict: bool) -> Vec<EntryData> {
    quotas
        .iter()
        .filter(|(entity, _)| {
            (!strict || entity.len() == filter.len()) && has_all_parts(entity, filter)
        })
        .map(|(entity, map)| describe_entity(entity, map))
        .collect()
}

/// Whether `entity` has each type of the filter, with the name that the filter requires.
fn has_all_parts(entity: &QuotaEntity, filter: &Filter<'_>) -> bool {
    filter.iter().all(|(kind, required_name)| {
        entity
            .get(*kind)
            .is_some_and(|name| required_name.is_none_or(|required| required == name.as_deref()))
    })
}

fn describe_entity(entity: &QuotaEntity, quotas: &QuotaMap) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| EntityData {
        entity_type: kind.clone(),
        entity_name: name.clone(),
        ..Default::default()
    });
    let mut values: Vec<_> = quotas
        .iter()
        .map(|(key, value)| ValueData { key: key.clone(), value: *value, ..Default::default() })
        .collect();

    // Kafka's order for quotas that were set together: it copies a default hash map into one that grows from nothing.
    let capacities = [0, 16].map(|initial| java::table_capacity(initial, values.len()));
    values.sort_by_key(|value| {
        capacities.map(|size| java::bucket(java::hash_code(&value.key), size))
    });
    EntryData { entity: parts.collect(), values, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        ComponentData {
            entity_type: kind.to_owned(),
            match_type,
            r#match: name.map(str::to_owned),
            ..Default::default()
        }
    }

    #[test]
    fn values_come_in_the_order_of_kafka() {
        let keys = ["request_percentage", "producer_byte_rate"];
        let quotas = keys.into_iter().map(|key| (key.to_owned(), 1.0)).collect();
        let values = describe_entity(&QuotaEntity::default(), &quotas).values;
        assert_eq!(values.iter().map(|one| one.key.as_str()).collect::<Vec<_>>(), keys);
    }

    #[test]
    fn filters_match_as_in_kafka() {
        let mut quotas = ClientQuotasImage::default();
        for (user, client) in [
            (Some(Some("u")), None),
            (Some(Some("u")), Some(None)),
            (Some(None), None),
            (None, Some(Some("c"))),
        ] {
            let part = |kind: &str, name: Option<Option<&str>>| {
                name.map(|name| (kind.to_owned(), name.map(str::to_owned)))
            };
            let entity: QuotaEntity =
                part("user", user).into_iter().chain(part("client-id", client)).collect();
            quotas.set(&entity, "producer_byte_rate", Some(1.0));
        }
        let count = |components: &[ComponentData], strict| {
            matching(&quotas, &parse_filter(components).expect("a filter"), strict).len()
        };
        assert_eq!(count(&[], false), 4);
        assert_eq!(count(&[], true), 0);
        assert_eq!(count(&[component("user", 0, Some("u"))], false), 2);
        assert_eq!(count(&[component("user", 0, Some("u"))], true), 1);
        assert_eq!(count(&[component("user", 1, None)], false), 1);
        assert_eq!(count(&[component("user", 2, None)], false), 3);
        assert_eq!(count(&[component("user", 2, None), component("client-id", 1, None)], true), 1);
    }

    #[test]
    fn invalid_filters_are_refused_as_in_kafka() {
        let says = |components: &[ComponentData]| {
            parse_filter(components).expect_err("it makes no sense").text().to_owned()
        };
        assert_eq!(says(&[component("", 0, None)]), "Invalid empty entity type.");
        assert_eq!(says(&[component("x", 0, None)]), "Unsupported entity type x");
        assert_eq!(says(&[component("user", 7, None)]), "Unknown match type 7");
        assert_eq!(
            says(&[component("user", 0, None)]),
            "A filter for an exact name needs that name."
        );
        assert_eq!(
            says(&[component("user", 1, Some("x"))]),
            "Request specified MATCH_TYPE_DEFAULT, but also specified a match string."
        );
        assert_eq!(
            says(&[component("user", 1, None), component("user", 2, None)]),
            "The filter has the entity type user twice."
        );
        assert!(
            says(&[component("user", 1, None), component("ip", 2, None)])
                .starts_with("Invalid entity filter")
        );
    }
}
