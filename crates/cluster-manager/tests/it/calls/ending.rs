//! Calls that are under way when a node is killed, shut down or dropped.

use bytes::Bytes;
use cluster_manager::shutdown::{Phase, ShutdownReport};
use cluster_manager::{Cluster, Context, Fate, Message, Router, State, message_fn, request_fn, stream_fn};
use cluster_pool::link::LinkStream;
use cluster_testkit::StackWorld;
use cluster_testkit::net::{Bandwidth, LinkModel};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::rig::{Count, ECHO, Load, MS, OTHER, S, WORK, within, world};

#[test]
fn requests_and_streams_end_when_their_member_is_declared_failed() {
    let (mut world, [a, b, _]) = world();
    b.router().on_request(WORK, Count::default().answering_after(60 * S)).unwrap();
    let hold = stream_fn(|_, stream| async move {
        let _open = stream;
        std::future::pending().await
    });
    b.router().on_stream(WORK, hold).unwrap();
    let mut stream = world.block_on(a.open_stream(b.node(), WORK, S)).unwrap();
    let mut load = Load::default();
    world.block_on(async { load.add(&a, b.node(), &Bytes::new(), 3, MS, 30 * S) });
    world.run_for(S);
    drop(b);
    world.crash(1);
    world.run_until(500 * MS, |world| world.state(0, 1) == Some(State::Failed)).expect("its kernel reports it");
    within(&mut world, 10 * MS, stream.read_u8()).unwrap_err();
    let failures = load.failures(&mut world);
    assert!(failures.iter().all(|ended| ended.took < 1_510 * MS), "{failures:?}");
    assert_eq!(
        Vec::from_iter(failures.into_iter().map(|ended| ended.error.unwrap().fate())),
        [Fate::MaybeDelivered; 3]
    );
}

#[test]
fn running_handlers_may_call_during_a_shutdown() {
    let (mut world, [a, b, c]) = world();
    let told = Count::default();
    c.router().on_message(OTHER, told.handler()).unwrap();
    let third = c.node().clone();
    let forward = move |context: Context| {
        let third = third.clone();
        async move {
            tokio::time::sleep(500 * MS).await;
            let node = Cluster::of(&context).unwrap();
            node.request(&third, ECHO, "on", S).await?;
            node.request(context.node(), ECHO, "back", S).await?;
            drop(node.send(&third, Message::new(OTHER, "")).await?);
            Ok(Bytes::new())
        }
    };
    let of_messages = forward.clone();
    b.router().on_request(WORK, request_fn(move |context, _| forward(context))).unwrap();
    let of_messages = message_fn(move |context, _| futures_util::TryFutureExt::map_ok(of_messages(context), drop));
    b.router().on_message(WORK, of_messages).unwrap();
    let mut load = Load::default();
    world.block_on(async {
        load.add(&a, b.node(), &Bytes::new(), 20, MS, 5 * S);
        for _ in 0..3 {
            drop(a.send(b.node(), Message::new(WORK, "")).await.unwrap());
        }
    });
    world.run_for(100 * MS);
    let report = within(&mut world, 3 * S, b.shutdown(30 * S));
    let failures = load.failures(&mut world);
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(told.get(), 23);
    assert!(report.is_clean(), "{report}");
}

/// The runtime ends right after the drop, as when `main` returns.
#[test]
fn a_dropped_node_sends_its_queue() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let others = tokio::runtime::Runtime::new().unwrap();
    let authority = Cluster::local_authority("test").unwrap();
    let arrived = Count::default();
    let router = Router::builder().on_message(WORK, arrived.handler()).build().unwrap();
    let a = others.block_on(Cluster::local("a", &authority).router(router).start()).unwrap();
    for (name, has_link, expected) in [("b", false, 50), ("c", true, 101)] {
        runtime().block_on(async {
            let node = Cluster::local(name, &authority).start().await.unwrap();
            node.join([a.local_addr()]).await.unwrap();
            if has_link {
                node.send(a.node(), Message::new(WORK, "")).await.unwrap().await;
            }
            for _ in 0..50 {
                drop(node.send(a.node(), Message::new(WORK, "")).await.unwrap());
            }
        });
        assert_eq!(arrived.get(), expected);
    }
}

#[test]
fn a_stream_that_its_handler_has_dropped_holds_up_no_shutdown() {
    for is_bulk in [false, true] {
        let (mut world, [a, b, _]) = world();
        let obey = stream_fn(|context: Context, stream| async move {
            context.winding_down().await;
            drop(stream);
        });
        b.router().on_stream(WORK, obey).unwrap();
        let open = async {
            if is_bulk { a.open_bulk(b.node(), WORK, S).await } else { a.open_stream(b.node(), WORK, S).await }
        };
        let mut stream = world.block_on(open).unwrap();
        world.run_for(S);
        let report = within(&mut world, S, a.shutdown(10 * S));
        assert!(report.is_clean(), "{report}");
        for _ in 0..2 {
            within(&mut world, MS, stream.read_u8()).unwrap_err();
            within(&mut world, MS, stream.write_u8(0)).unwrap_err();
        }
    }
}

#[test]
fn a_handler_holds_up_a_shutdown_only_if_its_stream_was_not_cancelled() {
    for is_finished in [false, true] {
        let (mut world, [a, b, _]) = world();
        let work = stream_fn(|_, stream| async move {
            tokio::time::sleep(5 * S).await;
            drop(stream);
        });
        b.router().on_stream(WORK, work).unwrap();
        let mut stream = world.block_on(a.open_stream(b.node(), WORK, S)).unwrap();
        world.run_for(S);
        if is_finished {
            stream.send.finish();
        }
        drop(stream);
        let began = world.now();
        within(&mut world, 5 * S, b.shutdown(10 * S));
        assert_eq!(world.now().since(began) > S, is_finished);
    }
}

#[test]
fn a_shutdown_waits_for_the_reader_of_a_stream_with_unread_bytes() {
    let (mut world, [a, b, _]) = world();
    let write = stream_fn(|_, mut stream| async move {
        stream.write_all(b"last").await.unwrap();
        stream.send.finish();
    });
    b.router().on_stream(WORK, write).unwrap();
    let mut stream = world.block_on(a.open_stream(b.node(), WORK, S)).unwrap();
    world.run_for(S);
    let mut text = String::new();
    within(&mut world, 5 * S, async {
        let mut shutdown = std::pin::pin!(a.shutdown(10 * S));
        tokio::time::timeout(2 * S, &mut shutdown).await.unwrap_err();
        stream.read_to_string(&mut text).await.unwrap();
        shutdown.await;
    });
    assert_eq!(text, "last");
}

/// One node writes, finishes, drops its stream and shuts down, on a path of 10 Mbit/s. Returns the report, and how much
/// the other node has read if it found the end.
fn finish_and_shut_down(
    (is_bulk, len): (bool, usize),
    is_download: bool,
    act: impl FnOnce(&mut StackWorld, &Cluster) -> ShutdownReport,
) -> (ShutdownReport, Option<usize>) {
    let (mut world, [a, b, _]) = world();
    let bandwidth = Bandwidth { bytes_per_s: 1_250_000, queue_bytes: 50_000 };
    world.set_link(LinkModel { bandwidth: Some(bandwidth), ..LinkModel::lan() });
    let (read, mut lengths) = mpsc::channel(1);
    let finished = Count::default();
    let counted = finished.clone();
    let take_part = move |mut stream: LinkStream, writes: bool| {
        let (read, counted) = (read.clone(), counted.clone());
        async move {
            if writes {
                stream.write_all(&vec![7; len]).await.unwrap();
                stream.send.finish();
                return counted.add();
            }
            read.send(stream.read_to_end(&mut Vec::new()).await.ok()).await.unwrap();
        }
    };
    let of_handler = take_part.clone();
    b.router().on_stream(WORK, stream_fn(move |_, stream| of_handler(stream, is_download))).unwrap();
    let open =
        async { if is_bulk { a.open_bulk(b.node(), WORK, S).await } else { a.open_stream(b.node(), WORK, S).await } };
    let stream = world.block_on(open).unwrap();
    world.spawn_on(0, take_part(stream, !is_download));
    world.run_until(S, |_| finished.get() == 1).expect("it fits into the window");
    let report = act(&mut world, if is_download { &b } else { &a });
    (report, within(&mut world, 20 * S, lengths.recv()).unwrap())
}

#[test]
fn a_finished_stream_gets_the_time_of_the_shutdown() {
    for (stream, is_download) in
        [(true, 5_000_000), (false, 900_000)].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let (report, read) =
            finish_and_shut_down(stream, is_download, |world, writer| within(world, 6 * S, writer.shutdown(30 * S)));
        assert!(report.is_clean() && read == Some(stream.1), "{read:?} of {stream:?}: {report}");
    }
}

#[test]
fn a_shutdown_that_cuts_a_finished_stream_is_not_clean() {
    let cut_short =
        |report: ShutdownReport| Vec::from_iter(report.phases.iter().filter(|it| !it.ok).map(|it| it.phase));
    let (report, read) =
        finish_and_shut_down((true, 5_000_000), false, |world, writer| within(world, 2 * S, writer.shutdown(S)));
    assert_eq!((cut_short(report), read), (vec![Phase::Connections], None));

    // The path dies once the members have acknowledged the leave.
    let (report, read) = finish_and_shut_down((true, 5_000_000), false, |world, writer| {
        let mut shutdown = Box::pin(writer.shutdown(30 * S));
        world.block_on(async { tokio::time::timeout(S, &mut shutdown).await }).unwrap_err();
        world.partition(&[0], &[1]);
        within(world, 11 * S, shutdown)
    });
    assert_eq!((cut_short(report), read), (vec![Phase::Connections], None));
}

#[test]
fn a_stream_that_is_reset_after_its_finish_holds_up_no_shutdown() {
    let (mut world, [a, b, _]) = world();
    let read = stream_fn(|_, mut stream| async move { drop(stream.read_to_end(&mut Vec::new()).await) });
    b.router().on_stream(WORK, read).unwrap();
    let report = within(&mut world, S, async {
        let mut stream = a.open_stream(b.node(), WORK, S).await.unwrap();
        stream.write_all(&vec![7; 900_000]).await.unwrap();
        stream.shutdown().await.unwrap();
        stream.send.reset(cluster_manager::pool::transport::CloseCode::CANCELLED);
        drop(stream);
        a.shutdown(30 * S).await
    });
    assert!(report.is_clean(), "{report}");
}

#[tokio::test(start_paused = true)]
async fn callers_learn_at_once_of_a_shutdown_that_runs_out_of_time() {
    for (timeout, is_restart) in [(2 * S, false), (std::time::Duration::ZERO, false), (300 * MS, false), (2 * S, true)]
    {
        let net = cluster_testkit::TestNet::new();
        let a = net.start("a", |node| node).unwrap();
        let b = net.start("b", |node| node.seeds(["a"])).unwrap();
        b.ready().await.unwrap();
        a.router().on_request(WORK, Count::default().answering_after(60 * S)).unwrap();
        let hold = stream_fn(|_, stream| async move {
            let _open = stream;
            std::future::pending().await
        });
        a.router().on_stream(WORK, hold).unwrap();
        let mut stream = b.open_stream(a.node(), WORK, S).await.unwrap();
        let mut transfer = b.open_bulk(a.node(), WORK, S).await.unwrap();
        let stop = async {
            tokio::time::sleep(S).await;
            let report =
                if is_restart { a.shutdown_to_restart(60 * S, timeout).await } else { a.shutdown(timeout).await };
            assert!(!report.is_clean());
            tokio::time::Instant::now()
        };
        let (reply, of_stream, of_transfer, stopped) =
            tokio::join!(b.request(a.node(), WORK, "", 30 * S), stream.read_u8(), transfer.read_u8(), stop);
        assert!(stopped.elapsed() < 10 * MS, "{:?} after a shutdown with {timeout:?}", stopped.elapsed());
        assert_eq!(reply.unwrap_err().fate(), Fate::MaybeDelivered);
        assert!(of_stream.is_err() && of_transfer.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_learns_at_once_of_a_shutdown_while_the_congestion_window_is_full() {
    for timeout_ms in [0, 7, 20] {
        let net = cluster_testkit::TestNet::new();
        let a = net.start("a", |node| node).unwrap();
        let b = net.start("b", |node| node.seeds(["a"])).unwrap();
        b.ready().await.unwrap();
        let flood = stream_fn(|_, mut stream| async move { while stream.write_all(&[7; 1 << 16]).await.is_ok() {} });
        a.router().on_stream(WORK, flood).unwrap();
        let mut stream = b.open_stream(a.node(), WORK, S).await.unwrap();
        stream.read_u8().await.unwrap();
        let mut sink = tokio::io::sink();
        let (read, stopped) = tokio::join!(tokio::io::copy(&mut stream, &mut sink), async {
            a.shutdown(timeout_ms * MS).await;
            tokio::time::Instant::now()
        });
        assert!(read.is_err() && stopped.elapsed() < 10 * MS, "{read:?} after {:?}", stopped.elapsed());
    }
}
