//! What a start does if the messages' table lacks the trigger that guards floors, or the trigger lacks its rights. Only speed depends
//! on them, so either is a warning. So is a setting that hides a late message from the trigger, which can change the order of a key's
//! messages but loses none. The amendments mend those settings, unless the user is not the owner or the table is locked.

use tokio_postgres::Client;

use super::{MIGRATIONS, Schema, lock_holders, run_last_block, texts};
use crate::store::StoreError;
use crate::store::migrations::Migration;

/// A trigger that its owner has disabled counts as present, and stays disabled.
const TRIGGER: &str =
    "SELECT tgname FROM pg_trigger WHERE tgrelid = to_regclass('durable_messages') AND tgname = 'durable_guard_floors'";

/// The grants of migration 7 that are missing, as after a restore without privileges.
const MISSING_GRANTS: &str = "SELECT format('`GRANT %s ON %I.%s TO PUBLIC`', privilege, current_schema(), name)
    FROM (VALUES ('SELECT', 'durable_horizon'), ('USAGE', 'durable_late_inserts')) AS needed (privilege, name)
    WHERE NOT has_sequence_privilege('public', to_regclass(name), privilege)";

/// The remedy for each setting with which a late insert leaves the epoch as it is. Other users' sessions may have another role.
const UNSAFE_SETTINGS: &str = "SELECT format('`ALTER SEQUENCE %I.durable_late_inserts CACHE 1`', current_schema())
        FROM pg_sequence WHERE seqrelid = to_regclass('durable_late_inserts') AND seqcache > 1
    UNION ALL SELECT format('`ALTER TABLE %I.durable_messages ENABLE ALWAYS TRIGGER durable_guard_floors`', current_schema())
        FROM pg_trigger WHERE tgrelid = to_regclass('durable_messages') AND tgname = 'durable_guard_floors' AND tgenabled = 'O'
            AND current_setting('session_replication_role') = 'replica'";

pub(super) async fn warn_of_unsafe_settings(client: &Client, schema: &Schema, store: &str) -> Result<(), StoreError> {
    let remedies = texts(client, Some(schema), UNSAFE_SETTINGS).await?;
    if !remedies.is_empty() {
        let problem = format!("a message whose commit is late can run out of order: run {}", remedies.join(" and "));
        tracing::warn!(store, problem, "a setting hides late messages from the trigger durable_guard_floors");
    }
    Ok(())
}

/// Whether the owner has revoked them on purpose cannot be known, so they are not granted again.
pub(super) async fn warn_of_missing_grants(client: &Client, schema: &Schema, store: &str) -> Result<(), StoreError> {
    let grants = texts(client, Some(schema), MISSING_GRANTS).await?;
    if !grants.is_empty() {
        let problem = format!("a long transaction slows down busy keys without it: run {}", grants.join(" and "));
        tracing::warn!(store, problem, "the trigger durable_guard_floors lacks a right");
    }
    Ok(())
}

/// Runs the last statement of migration 7 again if the trigger is missing, unless that migration has `just_run`.
pub(super) async fn add_trigger_or_warn(
    client: &Client,
    schema: &Schema,
    store: &str,
    just_run: &[&Migration],
) -> Result<(), StoreError> {
    let migration @ Migration { file, .. } = &MIGRATIONS[6];
    let is_present = async || texts(client, Some(schema), TRIGGER).await.map(|names| !names.is_empty());
    if is_present().await? {
        return Ok(());
    }
    let has_just_run = just_run.iter().any(|migration| migration.file == *file);
    let outcome = if has_just_run { Ok(()) } else { run_last_block(client, schema, migration).await };
    let cause = match outcome {
        Ok(()) if is_present().await? => return Ok(()),
        Ok(()) => lock_holders(client, schema).await,
        Err(error) => format!(" ({error})"),
    };
    let problem = format!(
        "a long transaction slows down busy keys without it, and it could not be added{cause}: the next start tries again, or the \
         table's owner can run the last statement of {file}"
    );
    tracing::warn!(store, problem, "the table durable_messages lacks the trigger durable_guard_floors");
    Ok(())
}
