//! Real sockets with faults between them: paths that can be cut, a NAT, and networks in kernel namespaces.

pub mod lan;
pub mod paths;
pub mod relay;
