//! One large transfer over long, lossy and reordering paths: ours compared with bare quinn, tonic, and TLS over TCP,
//! each used as intended and over the same path.

pub(crate) mod wire;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use cluster_pool::QuicConfig;
use cluster_pool::transport::Congestion;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::transfer::{Counted, Ends, Going};
use super::{Flavour, echo, flow, grpc};
use wire::{End, Path, enter, join};

const PATHS: [(&str, Path); 4] = {
    let ms = Duration::from_millis;
    let clean = Path { bits_per_s: 200e6, delay: ms(1), loses_one_in: None, overtaken_by: Duration::ZERO };
    [
        ("2 ms there and back", clean),
        ("10 ms, one packet in a hundred lost", Path { delay: ms(5), loses_one_in: Some(100), ..clean }),
        ("200 ms", Path { delay: ms(100), ..clean }),
        ("10 ms, every fourth packet up to 5 ms late", Path { delay: ms(5), overtaken_by: ms(5), ..clean }),
    ]
};

/// The warm-up; bytes read during this time do not count.
const BEGINS: Duration = Duration::from_secs(4);
const MEASURED: Duration = Duration::from_secs(4);

const PORT: u16 = 7_000;

fn at(end: End) -> SocketAddr {
    SocketAddr::from((end.ip(), PORT))
}

type Make = fn(Counted) -> Ends;

/// Contenders over TCP are named with the system's congestion control. Not every system permits `cubic` in a namespace;
/// `reno` slows down after losses, too.
const CONTENDERS: [(&str, Make); 7] = [
    ("`open_bulk`, `cubic`", |counted| flow::over_path(counted, QuicConfig::default(), at(End::Near), at(End::Far))),
    ("`open_bulk`, `bbr`", |counted| {
        let mut config = QuicConfig::default();
        config.congestion = Congestion::Bbr;
        flow::over_path(counted, config, at(End::Near), at(End::Far))
    }),
    ("one stream of bare quinn", |counted| echo::over_path(counted, at(End::Near), at(End::Far))),
    ("tonic over TLS, reno", |counted| grpc::over_path(counted, at(End::Far))),
    ("tonic over TLS, bbr", |counted| grpc::over_path(counted, at(End::Far))),
    ("TLS over TCP, reno", over_tls),
    ("TLS over TCP, bbr", over_tls),
];

pub(super) fn compare() {
    println!("| MB/s over 200 Mbit/s | {} |", PATHS.map(|(what, _)| what).join(" | "));
    println!("|---|{}", "---:|".repeat(PATHS.len()));
    for (what, make) in CONTENDERS {
        let cells: Vec<String> = PATHS.iter().map(|(_, path)| measured(*path, what, &[make])).collect();
        println!("| {what} | {} |", cells.join(" | "));
    }
    let both = PATHS.map(|(_, path)| measured(path, "reno", &[CONTENDERS[0].1, over_tls]));
    println!("| at once: `open_bulk`, `cubic` / TLS over TCP, reno | {} |", both.join(" | "));
}

pub(super) fn beside_tcp() {
    println!("MB/s, `open_bulk` / TLS over TCP, reno:");
    for _ in 0..10 {
        println!("{}", measured(PATHS[2].1, "reno", &[CONTENDERS[0].1, over_tls]));
    }
}

/// Runs the same end of several transfers.
fn together(ends: Vec<Box<dyn FnOnce() -> Going + Send>>) -> Box<dyn FnOnce() -> Going + Send> {
    Box::new(|| Box::pin(async { drop(futures_util::future::join_all(ends.into_iter().map(|end| end())).await) }))
}

fn measured(path: Path, what: &str, makes: &[Make]) -> String {
    let of_tcp = if what.ends_with("bbr") { "bbr" } else { "reno" };
    let counted = Vec::from_iter(makes.iter().map(|_| Counted::default()));
    let (far, near) = makes.iter().zip(&counted).map(|(make, counted)| make(Arc::clone(counted)).into()).unzip();
    let (far, near) = (together(far), together(near));
    let ((near_in, near_device), (far_in, far_device)) = (sync_channel(1), sync_channel(1));
    // Both threads stay in their namespaces, which end with them.
    let ends = [(End::Far, far, far_in), (End::Near, near, near_in)].map(|(end, make, entered)| {
        let (go, may_go) = sync_channel::<()>(1);
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let thread = std::thread::spawn(move || {
            let is_in = enter(end, of_tcp);
            let failed = is_in.is_err();
            // Fails if the other end has failed, because no one waits then.
            let _ = entered.send(is_in);
            if failed || may_go.recv().is_err() {
                return;
            }
            Flavour::CurrentThread.runtime().block_on(async {
                tokio::select! {
                    () = make() => {}
                    _ = stopped => {}
                }
            });
        });
        (thread, go, stop)
    });
    let devices = near_device.recv().expect("it says so").and_then(|near| Ok((near, far_device.recv().expect("so")?)));
    let (near, far) = match devices {
        Ok(devices) => devices,
        Err(why) => return why,
    };
    join(&near, &far, path);
    for (_, go, _) in &ends {
        go.send(()).expect("it waits");
        // Gives the receiver time to start first.
        std::thread::sleep(Duration::from_millis(300));
    }
    std::thread::sleep(BEGINS);
    counted.iter().for_each(|counted| counted.store(0, Ordering::Relaxed));
    std::thread::sleep(MEASURED);
    let rate = |read: &Counted| format!("{:.1}", read.load(Ordering::Relaxed) as f64 / 1e6 / MEASURED.as_secs_f64());
    let rates = Vec::from_iter(counted.iter().map(rate));
    for (thread, _, stop) in ends {
        // It may have ended already.
        let _ = stop.send(());
        let _ = thread.join();
    }
    rates.join(" / ")
}

fn over_tls(counted: Counted) -> Ends {
    let (server, client) = echo::tls();
    let far = move || -> Going {
        Box::pin(async move {
            let listener = TcpListener::bind(at(End::Far)).await.expect("a port");
            let (stream, _) = listener.accept().await.expect("one comes");
            let mut stream = TlsAcceptor::from(server).accept(stream).await.expect("it is good");
            let mut buffer = vec![0; 256 * 1024];
            while let Ok(len @ 1..) = stream.read(&mut buffer).await {
                counted.fetch_add(len as u64, Ordering::Relaxed);
            }
        })
    };
    let near = move || -> Going {
        Box::pin(async move {
            let stream = TcpStream::connect(at(End::Far)).await.expect("it is there");
            let name = "localhost".try_into().expect("a name");
            let mut stream = TlsConnector::from(client).connect(name, stream).await.expect("it is good");
            while stream.write_all(&[7; 64 * 1024]).await.is_ok() {}
        })
    };
    [Box::new(far), Box::new(near)]
}
