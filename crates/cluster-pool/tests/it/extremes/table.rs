//! Runs each row of a table with zero and with the largest values, and names the rows that panic or hang. The tests of
//! `cluster-manager` use this file too.

use std::cell::OnceCell;
use std::pin::Pin;
use std::sync::Once;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

/// One end of the range of each type.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extreme {
    pub(super) span: Duration,
    pub(super) usize: usize,
    pub(super) u64: u64,
    pub(super) u32: u32,
    pub(super) u16: u16,
}

const ZERO: Extreme = Extreme { span: Duration::ZERO, usize: 0, u64: 0, u32: 0, u16: 0 };
const LARGEST: Extreme =
    Extreme { span: Duration::MAX, usize: usize::MAX, u64: u64::MAX, u32: u32::MAX, u16: u16::MAX };

/// Bounds a row that waits, in virtual time, and one that computes, in real time.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type Row = fn(Extreme) -> Pin<Box<dyn Future<Output = ()>>>;

/// A table of futures, each named by its source text. Any output passes, also an error.
macro_rules! rows {
    (|$x:ident| $($row:expr;)+) => {
        &[$((stringify!($row), |$x| Box::pin(async move { let _output = $row.await; }))),+]
    };
}
pub(super) use rows;

thread_local! {
    /// Where the thread of a row reports a panic.
    static OUTCOME: OnceCell<SyncSender<Result<(), String>>> = const { OnceCell::new() };
}

pub(super) fn check(rows: &[(&str, Row)]) {
    let mut failures = Vec::new();
    for (name, row) in rows {
        for (end, extreme) in [("zero", ZERO), ("largest", LARGEST)] {
            failures.extend(run(*row, extreme).err().map(|why| format!("{end}: {name}\n    {why}")));
        }
    }
    assert!(failures.is_empty(), "{} rows fail:\n{}", failures.len(), failures.join("\n"));
}

fn run(row: Row, extreme: Extreme) -> Result<(), String> {
    report_panics();
    // Only the first outcome counts, so later ones are dropped.
    let (report, outcome) = sync_channel(1);
    // The thread is not joined, because a row that computes for ever cannot be stopped.
    std::thread::spawn(move || {
        OUTCOME.with(|outcome| outcome.set(report.clone())).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let ended = runtime.block_on(async { tokio::time::timeout(TIMEOUT, row(extreme)).await });
        drop(runtime);
        let _ = report.try_send(ended.map_err(|_elapsed| "it hangs".to_owned()));
    });
    outcome.recv_timeout(TIMEOUT).map_err(|error| format!("it does not return: {error}"))?
}

/// Only a hook sees the panics that tokio or a router catches.
fn report_panics() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let former = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            former(panic);
            let _ = OUTCOME.try_with(|outcome| outcome.get().map(|to| to.try_send(Err(panic.to_string()))));
        }));
    });
}

#[test]
fn a_hang_or_a_panic_in_a_task_fails_its_row() {
    assert_eq!(run(|_| Box::pin(std::future::pending()), ZERO), Err("it hangs".to_owned()));
    let in_a_task: Row = |_| {
        Box::pin(async {
            let mut tasks = tokio::task::JoinSet::<()>::new();
            tasks.spawn(async { panic!("planted") });
            tasks.join_next().await;
        })
    };
    assert!(run(in_a_task, ZERO).unwrap_err().contains("planted"));
}
