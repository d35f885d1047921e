//! The settings of distributed tracing.

use server::Tracing;
use settings::{Values, table};

/// DIFF(etcd): etcd's tracing library also reads the `OTEL_*` variables.
pub(super) fn read(values: &Values) -> Result<Option<Tracing>, String> {
    if !values.get(&table::ENABLE_DISTRIBUTED_TRACING) {
        return Ok(None);
    }
    // The spelling is etcd's.
    let invalid = |rule| {
        format!(
            "distributed tracing configurition is not valid: (tracing sampling rate must be {rule})"
        )
    };
    let mut tracing = Tracing::default();
    tracing.samples_per_million = match values.signed(&table::DISTRIBUTED_TRACING_SAMPLING_RATE) {
        ..0 => return Err(invalid("positive")),
        rate @ 0..=1_000_000 => rate as u32,
        _ => return Err(invalid("less than 1000000")),
    };
    if let Some(address) = values.non_empty(&table::DISTRIBUTED_TRACING_ADDRESS) {
        address.clone_into(&mut tracing.address);
    }
    for (attribute, setting) in [
        ("service.name", &table::DISTRIBUTED_TRACING_SERVICE_NAME),
        ("service.instance.id", &table::DISTRIBUTED_TRACING_INSTANCE_ID),
    ] {
        if let Some(value) = values.non_empty(setting) {
            tracing.resource.insert(attribute.to_owned(), value.to_owned());
        }
    }
    Ok(Some(tracing))
}
