//! The end of a certificate, and whether its holder can issue itself the next.

use rustls::pki_types::CertificateDer;

use super::{Validity, token_name};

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
