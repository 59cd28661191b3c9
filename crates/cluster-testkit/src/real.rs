//! Real sockets with faults between them: paths that can be cut, a NAT, and networks in kernel namespaces.

pub(crate) mod lan;
pub(crate) mod paths;
pub(crate) mod relay;
