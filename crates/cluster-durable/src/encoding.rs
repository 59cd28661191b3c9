//! How values and ids become the bytes that are stored and sent. Nothing here does I/O.
//!
//! Released programs read these bytes, so a layout never changes. `docs/dev/durable.md` lists the layouts.

pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod message_id;
pub(crate) mod record;
pub(crate) mod request_id;
pub(crate) mod strict_json;
pub(crate) mod trace;
pub(crate) mod unknown_fields;
