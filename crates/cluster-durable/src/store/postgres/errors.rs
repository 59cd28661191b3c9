//! Classifies the driver's errors, by their SQLSTATE if the server has answered.
//!
//! The kind decides whether a start is tried again, and whether a connection is kept. The codes are in the appendix
//! "PostgreSQL Error Codes" of the server's manual.

use std::error::Error as _;
use std::io;

use cluster_manager::pool::identity::internal::display_chain;
use tokio_postgres::Error;

use crate::store::closure::HEAD_IS_GONE;
use crate::store::{StoreError, StoreErrorKind};

/// The procedures insist only on the rows of a group and of its shards.
const NO_DATA_FOUND: &str = "P0002";

/// Converts an error without the server's details, which can hold the values of a row.
pub(super) fn describe(error: Error) -> StoreError {
    let Some(refusal) = error.as_db_error() else { return kind_without_answer(&error).with(display_chain(&error)) };
    let code = refusal.code().code();
    let mut described = kind_of(code, refusal.message()).with(refusal.message());
    described.code = Some(code.to_owned());
    if code == NO_DATA_FOUND { described.advising(HEAD_IS_GONE) } else { described }
}

/// Whether `pg_hba.conf` or a pooler has refused this kind of connection.
pub(super) fn is_refused_by_rule(error: &StoreError) -> bool {
    matches!(error.code(), Some("28000" | "08P01"))
}

/// Whether the server or a pooler has no room for another connection.
pub(super) fn is_one_too_many(error: &StoreError) -> bool {
    error.code() == Some("53300") || (error.code() == Some("08P01") && error.text.contains("no more connections"))
}

pub(super) fn is_unknown_routine(error: &StoreError) -> bool {
    error.code() == Some("42883")
}

/// Whether the server has ended the statement at its `lock_timeout` or `statement_timeout`.
pub(super) fn has_waited_too_long(error: &StoreError) -> bool {
    matches!(error.code(), Some("55P03" | "57014"))
}

/// Whether the server has refused only the statement.
pub(super) fn leaves_session_usable(error: &StoreError) -> bool {
    error.code().is_some() && !matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::Unavailable)
}

fn kind_of(code: &str, message: &str) -> StoreErrorKind {
    match code {
        "28000" | "28P01" => StoreErrorKind::Login,
        // PgBouncer has one code for all its errors.
        "08P01" if message.contains("authentication failed") => StoreErrorKind::Login,
        "3D000" => StoreErrorKind::Invalid,
        "53300" | "57P01" | "57P02" | "57P03" => StoreErrorKind::Unavailable,
        "25006" => StoreErrorKind::ReadOnly,
        "42501" => StoreErrorKind::Denied,
        "3F000" | "42P01" | "42883" => StoreErrorKind::Schema,
        _ if code.starts_with("08") => StoreErrorKind::Unreachable,
        _ => StoreErrorKind::Other,
    }
}

fn kind_without_answer(error: &Error) -> StoreErrorKind {
    if let Some(cause) = error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        let is_tls = cause.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
        return if is_tls { StoreErrorKind::Tls } else { StoreErrorKind::Unreachable };
    }
    // The driver shows its other kinds only in words.
    match &*error.to_string() {
        _ if error.is_closed() => StoreErrorKind::Unreachable,
        "error performing TLS handshake" => StoreErrorKind::Tls,
        // The second is a missing password.
        "authentication error" | "invalid configuration" => StoreErrorKind::Login,
        _ => StoreErrorKind::Other,
    }
}
