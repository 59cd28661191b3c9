//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::authority::cluster_of_authority;
pub use crate::chains::{TlsRole, encode_chain};
pub use crate::credentials::CredentialsInternals;
pub use crate::crypto::{hkdf, hmac, sha256};
pub use crate::fault::{date, display_chain};
pub use crate::pki::report::report_authorities;
pub use crate::revocation::lists::RevocationsInternals;
pub use crate::secret::NodeSecretInternals;
pub use crate::standing::Shown;
pub use crate::statements::{Signature, SignatureCheck, Signatures};
pub use crate::token_name::TOKEN_SHOWN;
pub use crate::trust::{OwnCertificate, Trust};
pub use crate::verify::MemberVerifier;

pub mod fuzzing {
    pub use crate::fuzzing::files;
}

pub mod input {
    pub use crate::input::{
        TOKEN_PREFIX, cut, entries, excerpt, is_guessed, is_hexadecimal_secret, may_hold_key, read, text,
        without_tokens,
    };
}

pub mod words {
    pub use crate::words::{counted, rounded};
}
