//! The search for the keys that have a given state.
//!
//! An empty answer must not stem from a misspelt state. But the type alone cannot refuse a value: another release may
//! have stored it, and bytes are shown in a form that the type need not read. So an answer only names the misfit, and
//! the command fails once its whole search has found no key.
//!
//! States have no index, so a search reads the group's states until it has found a page of keys.

use cluster_manager::internal::layers::LayerError;
use serde_json::Value;

use super::from_store;
use crate::encoding::format::is_permutation;
use crate::encoding::json;
use crate::encoding::record::Record;
use crate::entity::erased::truncated;
use crate::owner::context::GroupContext;

/// This many are read in one call. Each may have 1 MiB.
const STATES_AT_ONCE: usize = 50;

/// Those of the keys whose state is shown as this JSON.
pub(super) async fn with_state(
    group: &GroupContext,
    keys: &[String],
    wanted: &Value,
) -> Result<Vec<String>, LayerError> {
    let database = &group.database;
    let is_wanted = |record: &[u8]| json::of_record(record).is_ok_and(|(_, state)| state == *wanted);
    let mut found = Vec::new();
    for keys in keys.chunks(STATES_AT_ONCE) {
        let records = from_store(database.unproven_states(keys)).await?;
        let matching = keys.iter().zip(records).filter(|(_, record)| record.as_deref().is_some_and(is_wanted));
        found.extend(matching.map(|(key, _)| key.clone()));
    }
    Ok(found)
}

/// Fails if this program would store no such state.
pub(super) fn check_type(group: &GroupContext, wanted: &str) -> Result<(), String> {
    let value = group.entity.operator_state(wanted)?;
    let shown = json::of_record(&Record { version: 1, revision: 0, value: &value }.to_bytes())?.1.to_string();
    // A `HashSet` comes back in any order.
    if is_permutation(shown.as_bytes(), wanted.as_bytes()) {
        return Ok(());
    }
    Err(format!("the whole state must match, and this one would be stored as {}", truncated(&shown)))
}
