//! Reproduces a bug of quinn-proto 0.11.19 with nothing but quinn, rcgen and tokio: a reader that lags ends the whole
//! connection. `docs/dev/quinn-reports.md` has the report, and the suite `drift` runs this file on the newest quinn.

use std::sync::Arc;
use std::time::Duration;

use quinn::rustls::RootCertStore;
use quinn::rustls::pki_types::PrivatePkcs8KeyDer;
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig, WriteError};

/// The client's and the server's end of a connection on loopback, with quinn's default settings.
async fn connection() -> (Connection, Connection) {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (issued.cert.der(), PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der()));
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let server = ServerConfig::with_single_cert(vec![certificate.clone()], key.into()).unwrap();
    let (server, client) = (Endpoint::server(server, any).unwrap(), Endpoint::client(any).unwrap());
    let config = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
    let connecting = client.connect_with(config, server.local_addr().unwrap(), "localhost").unwrap();
    let (dialled, accepted) = tokio::join!(connecting, async { server.accept().await.unwrap().await });
    (dialled.unwrap(), accepted.unwrap())
}

/// Writes these lengths in turn to a stream that nobody reads, each in a packet of its own. The 3,000 writes fit into
/// the stream's window of 1.25 MB.
async fn write_unread(lengths: &[usize]) -> Result<(), WriteError> {
    let (writer, reader) = connection().await;
    let mut stream = writer.open_uni().await?;
    let write = async {
        for (count, len) in (1..=3_000).zip(lengths.iter().cycle()) {
            stream.write_all(&vec![0; *len]).await?;
            while reader.stats().frame_rx.stream < count && writer.close_reason().is_none() {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), write).await.expect("loopback carries it")
}

#[tokio::test]
async fn quinn_still_ends_a_connection_whose_unread_packets_have_mixed_sizes() {
    write_unread(&[346]).await.expect("the same bytes in packets of one size do no harm");
    let error = write_unread(&[1_000, 20, 20]).await.expect_err("quinn has mended the bug");
    assert!(format!("{error:?}").contains("too many gaps in stream buffer"), "{error:?}");
}
