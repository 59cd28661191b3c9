//! The end of a certificate, whether its holder can issue itself the next, and the end of a trusted authority.

use rustls::pki_types::CertificateDer;

use super::{CertificateFacts, Validity, token_name};
use crate::fault::date;

/// How long before its expiry an authority is warned of, since replacing it takes three rounds. One that is short-lived
/// is warned of in its last tenth, because SPIRE signs with it until its last sixth.
const AUTHORITY_SOON_S: u64 = 30 * 86_400;

/// When a certificate or one of its intermediates expires.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    pub(super) unix_s: u64,
    /// Whether its holder has the token that signed it.
    pub(super) is_renewable: bool,
}

impl Expiry {
    /// The chain must have been verified.
    pub(super) fn of(chain: &[CertificateDer<'_>], validity: Validity) -> Self {
        Self { unix_s: validity.until_unix_s, is_renewable: token_name::is_of_holder(chain) }
    }
}

/// Whether an authority with this validity expires soon or has expired.
pub(super) fn is_authority_ending(validity: Validity, unix_s: u64) -> bool {
    let soon = AUTHORITY_SOON_S.min(validity.span().as_secs() / 10);
    unix_s.saturating_add(soon) > validity.until_unix_s
}

/// The warning for a trusted authority that expires soon or has expired. Handshakes ignore that expiry, because all
/// links of a cluster would fail at the same moment.
pub(super) fn authority_warning(authority: &CertificateFacts, unix_s: u64) -> Option<String> {
    let until = authority.validity.until_unix_s;
    if !is_authority_ending(authority.validity, unix_s) {
        return None;
    }
    let verb = if unix_s > until { "expired" } else { "expires" };
    Some(format!(
        "the authority {} {verb} on {}: nodes that trust it go on working, but other TLS programs refuse an expired \
         authority; replace it",
        authority.subject,
        date(until)
    ))
}
