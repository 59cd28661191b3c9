//! Tests of a node's socket alone.

use super::*;

#[tokio::test]
async fn an_address_that_the_system_refuses_is_reported_once_and_ends_nothing() {
    let socket = Arc::new(NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap());
    // Broadcasting needs an option that this socket does not set, and loopback has no such route.
    let nowhere: SocketAddr = ([255, 255, 255, 255], 9).into();
    let there = socket.local_addr;
    let packet = |destination| Transmit { destination, ecn: None, contents: b"x", segment_size: None, src_ip: None };
    let io = socket.io.read().clone().unwrap();
    io.writable().await.unwrap();
    for _ in 0..3 {
        socket.try_send(&packet(nowhere)).unwrap();
    }
    assert_eq!(socket.stats().send_errors(), 3);
    let told = tokio::time::timeout(Duration::from_secs(5), socket.refused()).await;
    assert_eq!(told, Ok(nowhere));
    assert!(socket.refused.lock().is_empty(), "three refusals of one address are one");
    socket.try_send(&packet(there)).unwrap();
    assert_eq!(socket.stats().send_errors(), 3, "the socket goes on");
    // A task that waits is woken.
    let waiting = Arc::clone(&socket);
    let (told, ()) = tokio::join!(async move { waiting.refused().await }, async {
        tokio::task::yield_now().await;
        socket.try_send(&packet(nowhere)).unwrap();
    });
    assert_eq!(told, nowhere);
}

/// The receiving runtime was told that the socket is full, and is then blocked: packets must be sent anyway.
#[tokio::test]
async fn packets_are_sent_while_the_receiving_runtime_is_blocked() {
    let socket = Arc::new(NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap());
    let blocked = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    {
        let _there = blocked.enter();
        socket.receive_here().unwrap();
    }
    let io = socket.io.read().clone().unwrap();
    let full = io.try_io(Interest::WRITABLE, || io::Result::<()>::Err(io::ErrorKind::WouldBlock.into()));
    assert_eq!(full.unwrap_err().kind(), io::ErrorKind::WouldBlock);
    let mut poller = Arc::clone(&socket).create_io_poller();
    let room = std::future::poll_fn(|cx| poller.as_mut().poll_writable(cx));
    tokio::time::timeout(Duration::from_secs(5), room).await.expect("it is tried again").unwrap();
    let there = socket.local_addr;
    let packet = Transmit { destination: there, ecn: None, contents: b"x", segment_size: None, src_ip: None };
    socket.try_send(&packet).unwrap();
    // No task polls for it, and this is noticed.
    let mut seen = 0;
    while !socket.is_neglected(&mut seen) {
        tokio::task::yield_now().await;
    }
    tokio::task::spawn_blocking(move || drop(blocked)).await.unwrap();
}

#[tokio::test]
async fn addresses_beyond_those_that_may_wait_are_counted() {
    let socket = NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let addr = |n: usize| SocketAddr::from(([10, 0, 0, 1], 1_000 + n as u16));
    (0..REFUSED_MAX).for_each(|n| socket.note_refused(addr(n)));
    socket.note_refused(addr(0));
    assert_eq!(socket.stats().refusals_dropped(), 0, "it waits already");
    (0..3).for_each(|n| socket.note_refused(addr(REFUSED_MAX + n)));
    assert_eq!(socket.stats().refusals_dropped(), 3);
}

/// The devices of some routes cannot split a large send into packets. Other routes keep their batches.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn packets_are_sent_one_by_one_where_the_system_cannot_cut_them() {
    let [here, there] = [(); 2].map(|()| NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap());
    let batch_len_max = here.max_transmit_segments();
    assert!(batch_len_max > 1, "this system can");
    let [outgoing, incoming] = [&here, &there].map(|socket| socket.io.read().clone().unwrap());
    outgoing.writable().await.unwrap();
    // Linux splits a send into at most 128 packets.
    let contents = vec![0; 20_000];
    let send = |len: usize, segment_size| {
        let contents = &contents[..len];
        here.try_send(&Transmit { destination: there.local_addr, ecn: None, contents, segment_size, src_ip: None })
    };
    send(20_000, Some(100)).unwrap();
    assert_eq!((here.stats().send_errors(), here.max_transmit_segments()), (0, batch_len_max));
    for _ in 0..200 {
        let received = tokio::time::timeout(Duration::from_secs(5), incoming.recv(&mut [0; 200])).await;
        assert_eq!(received.unwrap().unwrap(), 100);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_batch_of_jumbo_frames_is_sent_in_calls_that_the_system_accepts() {
    let socket = NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap().with_packets_of(9_000);
    // Seven fit into one call of 65,000 bytes; 65,535 bytes need eight buffers.
    let (destination, contents) = (socket.local_addr, &vec![0; 10 * 9_000][..]);
    socket.try_send(&Transmit { destination, ecn: None, contents, segment_size: Some(9_000), src_ip: None }).unwrap();
    assert_eq!((socket.stats().send_errors(), socket.max_receive_segments()), (0, 8));
    assert!(!socket.may_fragment(), "the longest packet of a path could not be found");
    let too_long = vec![0; 70_000];
    socket
        .try_send(&Transmit { destination, ecn: None, contents: &too_long, segment_size: None, src_ip: None })
        .unwrap();
    assert!(socket.refused.lock().is_empty(), "the address is not to blame");
}

#[tokio::test]
async fn udp_and_tcp_take_turns_and_only_unread_packets_are_neglected() {
    let (socket, mut seen) = (NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap(), 0);
    assert!(!socket.is_neglected(&mut seen), "nothing waits");
    let from = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for _ in 0..2 {
        from.send_to(b"u", socket.local_addr).unwrap();
        socket.tunnels.note_arrived(socket.local_addr, b"t".to_vec());
    }
    let io = socket.io.read().clone().unwrap();
    io.readable().await.unwrap();
    assert!(socket.is_neglected(&mut seen));
    for expected in b"tutu" {
        let (mut packet, mut meta) = ([0], [RecvMeta::default()]);
        let read = std::future::poll_fn(|cx| socket.poll_recv(cx, &mut [IoSliceMut::new(&mut packet)], &mut meta));
        assert_eq!((read.await.unwrap(), packet), (1, [*expected]));
        assert!(!socket.is_neglected(&mut seen), "it has just been read");
    }
}

#[cfg(target_os = "linux")]
mod siblings {
    use std::task::Waker;

    use super::*;
    use crate::quic::socket::outbox::{Polled, Slot, note_in_flight};
    use crate::quic::tests::assert_is_released;

    fn bound() -> Arc<NodeSocket> {
        let socket = Arc::new(NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap());
        drop(Arc::clone(&socket).create_io_poller());
        socket
    }

    fn with_first<T>(socket: &NodeSocket, act: impl FnOnce(&socket2::SockRef<'_>) -> T) -> T {
        act(&socket2::SockRef::from(&*socket.io.read().clone().unwrap()))
    }

    /// Sends ten packets of 1,452 B, as a connection with much in flight does.
    fn send_batch(from: &NodeSocket, destination: SocketAddr, byte: u8) {
        note_in_flight(1 << 20);
        let contents = &[byte; 14_520];
        from.try_send(&Transmit { destination, ecn: None, contents, segment_size: Some(1_452), src_ip: None }).unwrap();
    }

    /// Loopback delivers what was sent in one call as a whole.
    async fn receive_call(socket: &NodeSocket) -> (SocketAddr, Vec<u8>) {
        let (mut call, mut meta) = (vec![0; 65_536], [RecvMeta::default()]);
        let read = std::future::poll_fn(|cx| socket.poll_recv(cx, &mut [IoSliceMut::new(&mut call)], &mut meta));
        tokio::time::timeout(Duration::from_secs(5), read).await.expect("nothing is held back").unwrap();
        (meta[0].addr, call[..meta[0].len].to_vec())
    }

    #[tokio::test]
    async fn batches_are_joined_in_order_and_none_stays_when_the_task_yields() {
        let (here, there, mut slot) = (bound(), bound(), Slot::default());
        let mut batches = 0..6;
        while !batches.is_empty() {
            slot.lend(Waker::noop(), || {
                batches.by_ref().take(2).for_each(|byte| send_batch(&here, there.local_addr, byte));
                if batches.is_empty() { Polled::Waits } else { Polled::HasMore }
            });
        }
        for joined in [0..4, 4..6] {
            let (from, call) = receive_call(&there).await;
            assert_eq!(from, here.local_addr);
            assert!(call == Vec::from_iter(joined.flat_map(|byte| [byte; 14_520])), "{} bytes", call.len());
        }
    }

    #[tokio::test]
    async fn the_first_socket_receives_everything_and_its_release_frees_the_port() {
        let (here, there) = (bound(), bound());
        let mut slots = [(); 8].map(|()| Slot::default());
        for slot in &mut slots {
            slot.lend(Waker::noop(), || {
                send_batch(&here, there.local_addr, 0);
                Polled::Waits
            });
        }
        with_first(&here, |first| here.siblings.send_on_spare(first, |_| Ok(())).unwrap());
        // Without the program, Linux would spread these over the sockets by their source ports.
        for byte in 0..32 {
            std::net::UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&[byte], here.local_addr).unwrap();
            assert_eq!(receive_call(&here).await.1, [byte]);
        }
        assert_eq!(NodeSocket::bind(here.local_addr).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        here.release();
        assert_is_released(here.local_addr);
    }

    #[tokio::test]
    async fn a_bounded_number_of_connections_have_a_socket_of_their_own() {
        let socket = bound();
        let open = || with_first(&socket, |first| socket.siblings.open_owned(first, &socket.runtime()));
        let mut owned: Vec<_> = std::iter::from_fn(open).take(100).collect();
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
        assert_eq!(owned.len() as u64, 64.min(descriptors / 16));
        owned.pop();
        assert!(open().is_some());
    }

    /// As `nc -ul` does, which sets the option.
    #[tokio::test]
    async fn no_other_program_can_bind_the_port_and_take_packets() {
        for (own, other) in [("0.0.0.0", "127.0.0.1"), ("127.0.0.1", "0.0.0.0")] {
            let socket = NodeSocket::bind(SocketAddr::new(own.parse().unwrap(), 0)).unwrap();
            let other = SocketAddr::new(other.parse().unwrap(), socket.local_addr.port());
            let intrude = || {
                let intruder = crate::quic::binding::unbound_udp(other).unwrap();
                intruder.set_reuse_port(true).unwrap();
                intruder.bind(&other.into()).map_err(|error| error.kind())
            };
            assert_eq!(intrude(), Err(io::ErrorKind::AddrInUse), "{own}");
            drop(with_first(&socket, |first| socket.siblings.open_owned(first, &socket.runtime())).unwrap());
            assert_eq!(intrude(), Err(io::ErrorKind::AddrInUse), "{own}, after a sibling");
        }
    }

    #[tokio::test]
    async fn dropped_packets_are_blamed_on_the_buffer_only_if_it_is_small() {
        let mut socket = NodeSocket::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let io = socket.io.read().clone().unwrap();
        socket2::SockRef::from(&*io).set_recv_buffer_size(4_096).unwrap();
        let from = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..100 {
            from.send_to(&[0; 1_000], socket.local_addr).unwrap();
        }
        socket.small.receive = false;
        assert_eq!(socket.buffer_shortage().dropped, 0);
        socket.small.receive = true;
        assert!((50..100).contains(&socket.buffer_shortage().dropped));
    }
}
