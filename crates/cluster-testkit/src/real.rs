//! Real sockets with faults between them: paths that can be cut, a NAT, and networks in kernel namespaces.

#[doc(hidden)]
pub mod lan;
#[doc(hidden)]
pub mod paths;
#[doc(hidden)]
pub mod relay;
