//! Real processes: killed, aborted, stopped, large.
#![expect(clippy::disallowed_methods, reason = "real processes live in real time")]

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_lifeline::{Acceptor, HoldError, Keys, Lifeline, port_probe};
use outside_tools::KilledOnDrop;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// Tests with an acceptor in this process take turns, because one inspects all such threads and must not meet one that starts.
static ACCEPTORS: Mutex<()> = Mutex::const_new(());

/// If this variable is set, the process is a child, and fills this many MiB of memory.
const CHILD: &str = "LIFELINE_CHILD_MIB";

const KEYS: Keys = Keys { question: [3; 32], answer: [4; 32] };

/// Not a test by itself: the process that the other tests watch.
#[test]
#[expect(clippy::print_stdout, reason = "how its parent learns where it is")]
fn child() {
    let Ok(mib) = std::env::var(CHILD) else { return };
    let mib: usize = mib.parse().unwrap();
    let keeper = Acceptor::listen("127.0.0.1:0".parse().unwrap()).unwrap();
    keeper.admit(&KEYS);
    let memory = vec![1_u8; mib << 20];
    println!("\nfiles {}", sockets());
    println!("at {}", keeper.addr());
    // Runs until it is killed.
    std::thread::sleep(Duration::from_secs(60 + u64::from(memory[0])));
}

/// Number of sockets in the file descriptor table that the threads of this process share. Only Linux tells
/// it, so it is 0 elsewhere.
fn sockets() -> usize {
    let Ok(table) = std::fs::read_dir("/proc/self/fd") else { return 0 };
    let is_socket = |file: &std::path::PathBuf| file.to_string_lossy().starts_with("socket:");
    table.flatten().filter_map(|entry| std::fs::read_link(entry.path()).ok()).filter(is_socket).count()
}

struct Watched {
    child: KilledOnDrop,
    /// The number of sockets that the process itself reports.
    sockets: usize,
    addr: SocketAddr,
}

impl Watched {
    fn start(mib: usize) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "child", "--nocapture"]).env(CHILD, mib.to_string());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut said = |what: &str| lines.find_map(|line| line.strip_prefix(what).map(str::to_owned)).unwrap();
        let (sockets, addr) = (said("files ").parse().unwrap(), said("at ").parse().unwrap());
        Self { child: KilledOnDrop(child), sockets, addr }
    }

    fn signal(&self, signal: &str) {
        // The shell's own `kill`: the program of that name is in a package that small images lack.
        let sent = Command::new("sh").args(["-c", &format!("kill {signal} {}", self.child.0.id())]).status().unwrap();
        assert!(sent.success());
    }
}

#[tokio::test]
async fn a_killed_process_is_reported_and_a_stopped_one_is_not() {
    for (signal, ends) in [("-KILL", true), ("-ABRT", true), ("-STOP", false)] {
        let watched = Watched::start(1);
        let mut lifeline = Lifeline::hold(watched.addr, &KEYS).await.unwrap();
        assert!(lifeline.is_direct());
        watched.signal(signal);
        if ends {
            let end = timeout(Duration::from_secs(10), lifeline.ended()).await;
            assert_eq!(end, Ok(LifelineEnd::Closed), "{signal}");
            while port_probe(watched.addr).await != PortProbe::Refused {}
        } else {
            // It takes a while to be sure that nothing arrives.
            assert!(timeout(Duration::from_millis(300), lifeline.ended()).await.is_err(), "{signal}");
            assert_eq!(port_probe(watched.addr).await, PortProbe::Taken, "the kernel answers for it");
        }
    }
}

/// Files in the shared table are closed only after the process's memory has been freed: 0.1 s per gigabyte. On Linux
/// 5.9 and later, lifelines are not among them.
#[tokio::test]
async fn a_large_process_is_reported_before_its_memory_is_freed() {
    let watched = Watched::start(256);
    assert_eq!(watched.sockets, 0, "they are in tables of their own");
    let mut lifelines = Vec::new();
    for _ in 0..8 {
        lifelines.push(Lifeline::hold(watched.addr, &KEYS).await.unwrap());
    }
    watched.signal("-KILL");
    for lifeline in &mut lifelines {
        assert_eq!(timeout(Duration::from_secs(10), lifeline.ended()).await, Ok(LifelineEnd::Closed));
    }
}

/// Measures how soon an observer has all the evidence that a process with 8 GiB has ended: its lifelines are closed,
/// and its kernel refuses new connections.
#[tokio::test]
#[ignore = "takes 8 GiB"]
#[expect(clippy::print_stdout, reason = "what is measured is for people")]
async fn the_end_of_a_process_with_eight_gib_measured() {
    let mut took = Vec::new();
    for _ in 0..20 {
        let watched = Watched::start(8 * 1024);
        let mut lifelines = Vec::new();
        for _ in 0..10 {
            lifelines.push(Lifeline::hold(watched.addr, &KEYS).await.unwrap());
        }
        let killed = tokio::time::Instant::now();
        watched.signal("-KILL");
        for lifeline in &mut lifelines {
            assert_eq!(lifeline.ended().await, LifelineEnd::Closed);
        }
        while port_probe(watched.addr).await != PortProbe::Refused {}
        took.push(killed.elapsed());
    }
    took.sort_unstable();
    println!("20 killed with 8 GiB each: known after {:.1?} half, {:.1?} the longest", took[10], took[19]);
}

#[tokio::test]
async fn only_the_process_that_is_meant_keeps_a_lifeline() {
    let _turn = ACCEPTORS.lock().await;
    let keeper = Acceptor::listen("127.0.0.1:0".parse().unwrap()).unwrap();
    assert!(matches!(Lifeline::hold(keeper.addr(), &KEYS).await, Err(HoldError::Io { .. })), "it admits nobody");
    keeper.admit(&Keys { answer: [5; 32], ..KEYS });
    assert!(matches!(Lifeline::hold(keeper.addr(), &KEYS).await, Err(HoldError::WrongProcess { .. })), "it is another");
    keeper.admit(&KEYS);
    let mut held = Lifeline::hold(keeper.addr(), &KEYS).await.unwrap();
    keeper.dismiss(&KEYS);
    assert!(matches!(Lifeline::hold(keeper.addr(), &KEYS).await, Err(HoldError::Io { .. })));
    assert!(timeout(Duration::from_millis(50), held.ended()).await.is_err(), "what is held stays");
}

/// Connections for another part of the process are passed on with everything that was sent, and lifelines are kept
/// alongside.
#[tokio::test]
async fn visitors_are_handed_on_as_they_came() {
    let _turn = ACCEPTORS.lock().await;
    let (keeper, visitors) = Acceptor::listen_with_visitors("127.0.0.1:0".parse().unwrap(), *b"visitor!").unwrap();
    keeper.admit(&KEYS);
    let mut lifeline = Lifeline::hold(keeper.addr(), &KEYS).await.unwrap();
    for n in 0..3_u8 {
        let mut visitor = TcpStream::connect(keeper.addr()).await.unwrap();
        // The word may arrive in pieces.
        visitor.write_all(b"vis").await.unwrap();
        visitor.write_all(&[b"itor!", &[n][..]].concat()).await.unwrap();
        let handed_on = timeout(Duration::from_secs(10), visitors.next()).await.unwrap().unwrap();
        handed_on.set_nonblocking(true).unwrap();
        let mut handed_on = TcpStream::from_std(handed_on).unwrap();
        let mut said = [0; 9];
        handed_on.read_exact(&mut said).await.unwrap();
        assert_eq!(said, [&b"visitor!"[..], &[n]].concat()[..]);
        handed_on.write_all(b"well").await.unwrap();
        drop(handed_on);
        let mut answer = String::new();
        visitor.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "well", "and nobody else holds it open");
    }
    assert!(timeout(Duration::from_millis(50), lifeline.ended()).await.is_err());
    drop(keeper);
    assert_eq!(lifeline.ended().await, LifelineEnd::Closed);
}

/// A signal handler on these threads would write to files that do not exist there, and the signal would be lost.
#[cfg(target_os = "linux")]
#[test]
fn threads_of_lifelines_leave_signals_to_the_others() {
    let _turn = ACCEPTORS.blocking_lock();
    let _acceptor = Acceptor::listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let field = |status: &str, name: &str| status.lines().find_map(|line| line.strip_prefix(name).map(str::to_owned));
    let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let statuses = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
    let blocked = statuses.filter(|status| field(status, "Name:").is_some_and(|name| name.trim() == "lifelines"));
    let blocked: Vec<u64> =
        blocked.map(|status| u64::from_str_radix(field(&status, "SigBlk:").unwrap().trim(), 16).unwrap()).collect();
    // SIGHUP, SIGINT, SIGUSR1, SIGTERM and SIGCHLD, by number.
    let handled = [1, 2, 10, 15, 17].into_iter().fold(0_u64, |set, signal| set | 1 << (signal - 1));
    assert!(!blocked.is_empty() && blocked.iter().all(|set| set & handled == handled), "{blocked:x?}");
}

/// A profiler's allocator also runs on the thread of the lifelines, and writes to the numbers that it has opened.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_sockets_of_lifelines_have_no_low_numbers() {
    let watched = Watched::start(1);
    let _lifeline = Lifeline::hold(watched.addr, &KEYS).await.unwrap();
    let threads = std::fs::read_dir(format!("/proc/{}/task", watched.child.0.id())).unwrap().flatten();
    let is_it = |thread: &std::fs::DirEntry| std::fs::read(thread.path().join("comm")).unwrap() == b"lifelines\n";
    let files = std::fs::read_dir(threads.into_iter().find(is_it).unwrap().path().join("fd")).unwrap().flatten();
    let sockets =
        files.filter(|file| std::fs::read_link(file.path()).unwrap().to_string_lossy().starts_with("socket:"));
    let numbers = sockets.map(|file| file.file_name().to_string_lossy().parse::<u32>().unwrap());
    let numbers: Vec<u32> = numbers.filter(|number| *number > 2).collect();
    assert!(numbers.len() == 3 && numbers.iter().all(|number| *number >= 512), "{numbers:?}");
}
