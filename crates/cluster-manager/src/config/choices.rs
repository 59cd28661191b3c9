//! Settings whose value is one of a few words.

use cluster_pool::peer::Overflow;
use cluster_pool::transport::{Congestion, OverTcp};
use serde::Deserialize;

/// When packets go over TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OverTcpSetting {
    /// See [`OverTcp::Auto`].
    Auto,
    /// See [`OverTcp::Always`].
    Always,
    /// See [`OverTcp::Never`].
    Never,
}

impl From<OverTcpSetting> for OverTcp {
    fn from(setting: OverTcpSetting) -> Self {
        match setting {
            OverTcpSetting::Auto => Self::Auto,
            OverTcpSetting::Always => Self::Always,
            OverTcpSetting::Never => Self::Never,
        }
    }
}

/// The congestion control of the connections that carry messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CongestionSetting {
    /// See [`Congestion::Cubic`].
    Cubic,
    /// See [`Congestion::Bbr`].
    Bbr,
}

impl From<CongestionSetting> for Congestion {
    fn from(setting: CongestionSetting) -> Self {
        match setting {
            CongestionSetting::Cubic => Self::Cubic,
            CongestionSetting::Bbr => Self::Bbr,
        }
    }
}

/// What happens to a message when the queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OverflowSetting {
    /// See [`Overflow::DropOldest`].
    DropOldest,
    /// See [`Overflow::Refuse`].
    Refuse,
    /// See [`Overflow::Wait`].
    Wait,
}

impl From<OverflowSetting> for Overflow {
    fn from(setting: OverflowSetting) -> Self {
        match setting {
            OverflowSetting::DropOldest => Self::DropOldest,
            OverflowSetting::Refuse => Self::Refuse,
            OverflowSetting::Wait => Self::Wait,
        }
    }
}
