//! Mutual TLS over TCP with almost no protocol.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_identity::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::{Caller, call_transfer, serve_transfer};
use crate::ends::Role;

/// Both ends have the same certificate, for this name.
pub(super) const NAME: &str = "bench.invalid";

/// The first byte of a frame.
const ECHO: u8 = 0;
const MESSAGE: u8 = 1;
const TRANSFER: u8 = 2;

/// Fills a record of TLS.
const BUFFER_LEN: usize = 16 * 1024;

pub(super) fn prepare(dir: &Path) -> Result<()> {
    let issued = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
    std::fs::write(dir.join("tls.crt"), issued.cert.pem())?;
    Ok(std::fs::write(dir.join("tls.key"), issued.signing_key.serialize_pem())?)
}

/// The certificate and its key.
pub(super) fn read(dir: &Path) -> Result<(Vec<u8>, Vec<u8>)> {
    Ok((std::fs::read(dir.join("tls.crt"))?, std::fs::read(dir.join("tls.key"))?))
}

fn load(dir: &Path) -> Result<(RootCertStore, Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let ((certificate, key), mut trusted) = (read(dir)?, RootCertStore::empty());
    let certificate = CertificateDer::from_pem_slice(&certificate)?;
    trusted.add(certificate.clone())?;
    Ok((trusted, vec![certificate], PrivateKeyDer::from_pem_slice(&key)?))
}

struct Connection(BufStream<TlsStream<TcpStream>>);

impl Connection {
    fn new(stream: TlsStream<TcpStream>) -> Result<Self> {
        stream.get_ref().0.set_nodelay(true)?;
        Ok(Self(BufStream::with_capacity(BUFFER_LEN, BUFFER_LEN, stream)))
    }

    async fn write_body(&mut self, body: &[u8]) -> Result<()> {
        self.0.write_u32(body.len().try_into()?).await?;
        Ok(self.0.write_all(body).await?)
    }

    async fn read_body(&mut self) -> Result<Bytes> {
        let len = self.0.read_u32().await?;
        let mut body = Vec::with_capacity(len as usize);
        (&mut self.0).take(len.into()).read_to_end(&mut body).await?;
        Ok(body.into())
    }

    async fn echo(&mut self, body: &[u8]) -> Result<Bytes> {
        self.0.write_u8(ECHO).await?;
        self.write_body(body).await?;
        self.0.flush().await?;
        self.read_body().await
    }

    async fn serve(mut self) -> Result<()> {
        loop {
            match self.0.read_u8().await? {
                TRANSFER => serve_transfer(&mut self.0).await?,
                MESSAGE => drop(self.read_body().await?),
                _ => {
                    let body = self.read_body().await?;
                    self.write_body(&body).await?;
                    self.0.flush().await?;
                }
            }
        }
    }
}

pub(super) async fn serve(port: u16, dir: &Path) -> Result<JoinSet<Result<()>>> {
    let (trusted, chain, key) = load(dir)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), default_provider()).build()?;
    let config = ServerConfig::builder_with_provider(default_provider()).with_safe_default_protocol_versions()?;
    let config = config.with_client_cert_verifier(verifier).with_single_cert(chain, key)?;
    let (acceptor, listener) = (TlsAcceptor::from(Arc::new(config)), TcpListener::bind(Role::Server.at(port)).await?);
    Ok(JoinSet::from_iter([async move {
        let mut connections = JoinSet::new();
        loop {
            // Behind a slow interface, handshakes in a row would overflow the listener's backlog.
            let handshake = acceptor.accept(listener.accept().await?.0);
            connections.spawn(async { Connection::new(handshake.await?.into())?.serve().await });
        }
    }]))
}

pub(super) struct Pool {
    server: SocketAddr,
    connector: TlsConnector,
    idle: Mutex<Vec<Connection>>,
}

impl Pool {
    pub(super) fn new(port: u16, dir: &Path) -> Result<Self> {
        let (trusted, chain, key) = load(dir)?;
        let config = ClientConfig::builder_with_provider(default_provider()).with_safe_default_protocol_versions()?;
        let config = config.with_root_certificates(trusted).with_client_auth_cert(chain, key)?;
        Ok(Self { server: Role::Server.at(port), connector: Arc::new(config).into(), idle: Mutex::default() })
    }

    async fn take(&self) -> Result<Connection> {
        if let Some(idle) = self.idle.lock().expect("nothing has panicked").pop() {
            return Ok(idle);
        }
        Connection::new(self.connector.connect(NAME.try_into()?, TcpStream::connect(self.server).await?).await?.into())
    }

    fn put_back(&self, connection: Connection) {
        self.idle.lock().expect("nothing has panicked").push(connection);
    }
}

#[async_trait]
impl Caller for Pool {
    async fn echo(&self, body: Bytes) -> Result<Bytes> {
        let mut connection = self.take().await?;
        connection.echo(&body).await.inspect(|_| self.put_back(connection))
    }

    async fn send(&self, body: Bytes, count: usize) -> Result<()> {
        let mut connection = self.take().await?;
        for _ in 0..count {
            connection.0.write_u8(MESSAGE).await?;
            connection.write_body(&body).await?;
        }
        connection.echo(&[]).await.map(|_| self.put_back(connection))
    }

    async fn transfer(&self, sender: Role, chunks: usize) -> Result<()> {
        let mut connection = self.take().await?;
        connection.0.write_u8(TRANSFER).await?;
        call_transfer(&mut connection.0, sender, chunks).await.map(|()| self.put_back(connection))
    }
}
