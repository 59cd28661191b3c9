//! The verifier that rustls calls on both sides. It first makes the standard chain check, whose errors are always
//! passed on, then determines the holder's identity, then compares the cluster. The dialling side checks later which
//! node answered.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerIncompatible, SignatureScheme,
};

use super::chains::TlsRole;
use super::token_name::wrong_token;
use super::trust::{Snapshot, Trust};
use super::{Fingerprint, Identity, IdentityError};

/// Accepts every valid certificate of one cluster, on either side of a handshake.
#[derive(Debug)]
pub struct MemberVerifier {
    trust: Arc<Trust>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// rustls shows a foreign error by its `Debug` output, to the peer, too. For this one, that is the full sentence.
#[derive(thiserror::Error)]
#[error("{0}")]
struct ReadableError(String);

impl std::fmt::Debug for ReadableError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

fn refused(error: impl ToString) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(ReadableError(error.to_string())))))
}

impl Snapshot {
    /// The chain check. If it fails for a certificate of an unknown token, the error says so.
    fn check(
        &self,
        shows: TlsRole,
        leaf: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let checked = self.chains.check(shows, leaf, between, now);
        checked.map_err(|error| wrong_token(leaf, &self.authorities).map_or(error, refused))
    }

    /// The identity in a certificate whose chain was checked. It must be in this node's cluster and not revoked.
    pub fn identify(&self, own: &Identity, certificate: &CertificateDer<'_>) -> Result<Identity, Error> {
        let identity = self.naming.identify(certificate).map_err(refused)?;
        if identity.cluster != own.cluster {
            return Err(refused(IdentityError::OtherCluster { ours: own.cluster.clone(), theirs: identity.cluster }));
        }
        if self.revoked.covers(&identity, Fingerprint::of(certificate)) {
            return Err(Error::InvalidCertificate(CertificateError::Revoked));
        }
        Ok(identity)
    }
}

impl MemberVerifier {
    /// Accepts the certificates that `trust` accepts at the time of each handshake.
    pub fn new(trust: Arc<Trust>) -> Self {
        let algorithms = trust.provider().signature_verification_algorithms;
        Self { trust, algorithms }
    }
}

fn only_tls13() -> Error {
    Error::PeerIncompatible(PeerIncompatible::Tls13RequiredForQuic)
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let snapshot = self.trust.current();
        snapshot.check(TlsRole::Server, end_entity, intermediates, now)?;
        let identity = snapshot.identify(self.trust.own(), end_entity)?;
        if identity.as_node().is_none() {
            return Err(refused(IdentityError::NotAMember { found: identity.uri() }));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for MemberVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A node has only one certificate, and presents it whatever the hints say.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let snapshot = self.trust.current();
        snapshot.check(TlsRole::Client, end_entity, intermediates, now)?;
        snapshot.identify(self.trust.own(), end_entity)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
