//! quinn's errors of streams, as the halves return them.

use std::io;

use quinn::{ReadError, VarInt, WriteError};

use crate::transport::{CloseCode, StreamEnded};

pub(super) fn code_of(code: VarInt) -> CloseCode {
    CloseCode(u32::try_from(code.into_inner()).unwrap_or(u32::MAX))
}

pub(super) fn write_error(error: WriteError) -> io::Error {
    match error {
        WriteError::Stopped(code) => StreamEnded(code_of(code)).into(),
        // This side ended the stream: the connection may still be up.
        WriteError::ClosedStream => io::ErrorKind::BrokenPipe.into(),
        other => other.into(),
    }
}

pub(super) fn read_error(error: ReadError) -> io::Error {
    match error {
        ReadError::Reset(code) => StreamEnded(code_of(code)).into(),
        ReadError::ClosedStream => io::ErrorKind::BrokenPipe.into(),
        other => other.into(),
    }
}
