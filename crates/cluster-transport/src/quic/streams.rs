//! How many streams a peer may have open on a link with user data. The pool shares them out by kind.

/// Streams that the peer may have open on a new link. Each permitted stream costs 0.3 KiB per pair of connections up
/// front, so there are more only once three quarters of these are in use.
pub const STREAMS_AT_FIRST: u32 = 64;

/// Streams that the peer may then have open besides those of handlers. quinn announces freed streams only when they are
/// an eighth of the limit, which leaves 87: for 80 long requests, four lanes of messages and one of requests.
pub const STREAMS_RESERVED: u32 = 100;

/// The streams over which a large transfer is spread. This is part of the wire format.
pub const STRIPES: u32 = 32;
