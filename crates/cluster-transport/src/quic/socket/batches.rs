//! Many packets in one call to the system.

use std::io::{self, IoSliceMut};

use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::quic::offload;

/// The most bytes that the system splits into packets in one call: one IP packet less its headers.
const AT_ONCE: usize = 65_000;

/// Linux before 6.9 splits a call into no more packets.
const PACKETS_MAX: usize = 64;

/// How many packets make the longest call. It is at least one.
pub(super) fn packets_per_call(packet_len: usize) -> usize {
    (AT_ONCE / packet_len).clamp(1, PACKETS_MAX)
}

/// Sends packets in as few calls as the system and the path accept. If the buffer fills between two of them, quinn
/// sends all again, and the peer drops those that it has.
pub(super) fn send(state: &UdpSocketState, io: &SockRef<'_>, transmit: &Transmit<'_>) -> io::Result<()> {
    let Some(each) = transmit.segment_size else { return state.try_send((&**io).into(), transmit) };
    // quinn-udp asks for no offload if a call has only one packet.
    let per_call = if offload::must_split(transmit.contents.len()) { 1 } else { (AT_ONCE / each).max(1) };
    let mut batches = transmit.contents.chunks(each * per_call);
    batches.try_for_each(|contents| send_call(state, io, &Transmit { contents, ..transmit.clone() }))
}

/// Sends packets in one call, or one by one if the system refuses that: the device of one route may be unable to split
/// a batch, which says nothing about other routes.
pub(super) fn send_call(state: &UdpSocketState, io: &SockRef<'_>, transmit: &Transmit<'_>) -> io::Result<()> {
    let each = transmit.segment_size.filter(|each| *each < transmit.contents.len());
    match (state.try_send((&**io).into(), transmit), each) {
        (Err(error), Some(each)) if error.kind() != io::ErrorKind::WouldBlock => {
            let mut packets = transmit.contents.chunks(each);
            packets.try_for_each(|contents| {
                state.try_send((&**io).into(), &Transmit { contents, segment_size: None, ..transmit.clone() })
            })
        }
        (sent, _) => sent,
    }
}

/// Receives the packets that are waiting, if the runtime has reported any.
pub(super) fn receive(
    state: &UdpSocketState,
    io: &UdpSocket,
    bufs: &mut [IoSliceMut<'_>],
    meta: &mut [RecvMeta],
) -> io::Result<usize> {
    let mut count = 0;
    let received = io.try_io(Interest::READABLE, || {
        count = state.recv(io.into(), bufs, meta)?;
        // Linux fills all buffers if it can, so the next call would find nothing. This tells the runtime so.
        let is_drained = cfg!(target_os = "linux") && count < bufs.len();
        if is_drained { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(count) }
    });
    if count > 0 { Ok(count) } else { received }
}
