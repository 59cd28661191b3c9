//! A *turn* is one key's handling of one request or message, as in the actor model: lock the key, load its state, run the
//! handler, stage the effects, and unlock. Only the answer waits for the commit, so the turns of a key are pipelined.

pub(crate) mod handler;
pub(crate) mod key_access;
pub(crate) mod list_keys;
pub(crate) mod receipt;
pub(crate) mod request;
