//! Certificate signing requests (PKCS #10): made here for another authority, or made elsewhere and signed here.

use std::path::PathBuf;
use std::time::Duration;

use rcgen::{
    PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256, PublicKeyData, SignatureAlgorithm,
};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::request::{CertReq, ExtensionReq};

use super::{CLIENTS, Pki, check_name, pem_of};
use crate::crypto::default_provider;
use crate::files::{Access, file_error, place, read};
use crate::{Identity, PkiError, Role, Validity, authority, encoded};

impl Pki {
    /// Creates a key if there is none, and a signing request with the names that this directory's certificates use.
    /// Returns the path of the request. Save the certificate that the authority issues beside the key, as `NAME.crt`,
    /// followed by any intermediate certificates.
    ///
    /// # Errors
    /// The cluster is unknown, or a file cannot be read or written.
    pub fn request(&self, holder: impl Into<Role>) -> Result<PathBuf, PkiError> {
        let holder = holder.into();
        check_name(&holder)?;
        let cluster = match self.naming.cluster() {
            Some(cluster) => cluster.clone(),
            None => self.cluster()?,
        };
        let directory = if matches!(holder, Role::Client(_)) { self.dir.join(CLIENTS) } else { self.dir.clone() };
        std::fs::create_dir_all(&directory).map_err(|e| file_error(&directory, e))?;
        let key = self.key_at(&self.path(&holder, "key"))?;
        let names = self.naming.names_of(&Identity { cluster, role: holder.clone() });
        let request = authority::request(&holder, &names, &key)?;
        let path = self.path(&holder, "csr");
        place(&path, request.as_bytes(), Access::Everybody)?;
        Ok(path)
    }

    /// Signs a request with this directory's authority. Returns the identity and the path of the certificate. The
    /// identity is `holder` or, without one, that in the request's URI `cluster://CLUSTER/NODE`. Only the key is taken
    /// from the request, nothing else.
    ///
    /// # Errors
    /// The file is not a request, or was not signed by its own key; it is for another cluster, or names no identity;
    /// there is no authority key.
    pub fn sign(
        &self,
        request: &std::path::Path,
        holder: Option<Role>,
        unix_s: u64,
        lifetime: Duration,
    ) -> Result<(Identity, PathBuf), PkiError> {
        let unusable = |reason: String| PkiError::Unusable { path: request.to_owned(), reason };
        let asked = Request::read(&read(request)?).map_err(unusable)?;
        let cluster = self.cluster()?;
        let identity = match holder {
            Some(role) => Identity { cluster, role },
            None => match asked.identity() {
                Some(identity) if identity.cluster == cluster => identity,
                Some(other) => {
                    return Err(unusable(format!("it is for {other}, and this authority is for {cluster}")));
                }
                None => return Err(unusable("it holds no URI cluster://CLUSTER/NODE: specify who it is for".into())),
            },
        };
        check_name(&identity.role)?;
        let authority = self.authority(&identity.role)?;
        let certificate = authority.sign(&identity, &asked.key, Validity::lasting(unix_s, lifetime))?;
        let path = self.path(&identity.role, "crt");
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(|e| file_error(directory, e))?;
        }
        place(&path, pem_of(&certificate).as_bytes(), Access::Everybody)?;
        Ok((identity, path))
    }
}

/// The parts of a request that are used.
struct Request {
    key: PublicKey,
    uris: Vec<String>,
}

struct PublicKey {
    bytes: Vec<u8>,
    algorithm: &'static SignatureAlgorithm,
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl Request {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        let der = encoded::request(bytes).map_err(|e| e.to_string())?;
        let damaged = |e: x509_cert::der::Error| format!("its request is damaged: {e}");
        let request = CertReq::from_der(&der).map_err(damaged)?;
        let bytes = request.info.public_key.subject_public_key.raw_bytes().to_vec();
        let wanted = request.info.public_key.to_der().map_err(damaged)?;
        let known = [&PKCS_ED25519, &PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384, &PKCS_RSA_SHA256];
        let key = known
            .into_iter()
            .map(|algorithm| PublicKey { bytes: bytes.clone(), algorithm })
            .find(|key| key.subject_public_key_info() == wanted)
            .ok_or("its key is none of ECDSA (P-256, P-384), Ed25519 and RSA")?;
        if !is_signed_by_its_key(&request).map_err(damaged)? {
            return Err("it is not signed by its own key: the sender may not have that key".into());
        }
        Ok(Self { key, uris: uris_of(&request).map_err(damaged)? })
    }

    fn identity(&self) -> Option<Identity> {
        self.uris.iter().find_map(|uri| Identity::parse_uri(uri).ok())
    }
}

fn is_signed_by_its_key(request: &CertReq) -> Result<bool, x509_cert::der::Error> {
    let message = request.info.to_der()?;
    // Without the tag and the length, which take two bytes, as in rustls.
    let inner = |der: Vec<u8>| der.get(2..).unwrap_or_default().to_vec();
    let made_by = inner(request.algorithm.to_der()?);
    let key_is = inner(request.info.public_key.algorithm.to_der()?);
    let key = request.info.public_key.subject_public_key.raw_bytes();
    let provider = default_provider();
    let known = provider.signature_verification_algorithms.all.iter();
    let mut fitting = known.filter(|a| *a.signature_alg_id() == made_by[..] && *a.public_key_alg_id() == key_is[..]);
    Ok(fitting.any(|algorithm| algorithm.verify_signature(key, &message, request.signature.raw_bytes()).is_ok()))
}

fn uris_of(request: &CertReq) -> Result<Vec<String>, x509_cert::der::Error> {
    use x509_cert::der::oid::AssociatedOid;
    let mut uris = Vec::new();
    for attribute in request.info.attributes.iter().filter(|attribute| attribute.oid == ExtensionReq::OID) {
        for value in attribute.values.iter() {
            let extensions = ExtensionReq::from_der(&value.to_der()?)?.0;
            for names in extensions.iter().filter(|extension| extension.extn_id == SubjectAltName::OID) {
                let names = SubjectAltName::from_der(names.extn_value.as_bytes())?.0;
                uris.extend(names.into_iter().filter_map(|name| match name {
                    GeneralName::UniformResourceIdentifier(uri) => Some(uri.to_string()),
                    _ => None,
                }));
            }
        }
    }
    Ok(uris)
}
