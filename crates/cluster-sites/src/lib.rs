//! Markers in the code for what test runs should reach, and points where a test can ask for unusual behaviour.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`sites!`] declares the coverage points of a crate.
//! - [`reachable!`], [`sometimes!`] and [`always!`] record what happens at one.
//! - [`buggify!`] takes an unusual path now and then, while a [`storm`] lasts.
//! - [`planted!`] takes a wrong path, while a test of this project has planted that bug.

mod bug;
mod buggify;
mod crossing;
#[doc(hidden)]
pub mod internal;
mod planting;
mod site;

pub use buggify::{Storm, storm};

/// Whether sites are recorded in this build.
pub const RECORDING: bool = cfg!(feature = "record");

/// Declares the sites of a crate, and a table of all of them.
///
/// Each line is `NAME: Kind "description";`, with a kind of `Reachable`, `Sometimes`, `Always` or `Buggify`.
#[macro_export]
macro_rules! sites {
    ($(#[$doc:meta])* $vis:vis static $all:ident; $($name:ident: $kind:ident $text:literal;)+) => {
        $(
            #[doc = $text]
            pub(crate) static $name: $crate::internal::Site = $crate::internal::Site::new($crate::internal::Kind::$kind, $text, (file!(), line!()), module_path!());
        )+
        $(#[$doc])*
        $vis static $all: &[&$crate::internal::Site] = &[$(&$name),+];
    };
}

/// At least one run must get here.
#[macro_export]
macro_rules! reachable {
    ($site:expr) => {
        if $crate::RECORDING {
            $site.note(true);
        }
    };
}

/// The condition must hold here in at least one run. It is only evaluated in builds that record sites.
#[macro_export]
macro_rules! sometimes {
    ($site:expr, $condition:expr) => {
        if $crate::RECORDING {
            $site.note($condition);
        }
    };
}

/// The condition must hold every time this place is reached. A run that violates it fails, but continues, because what
/// follows is often useful. The condition is only evaluated in builds that record sites.
#[macro_export]
macro_rules! always {
    ($site:expr, $condition:expr) => {
        if $crate::RECORDING {
            $site.note($condition);
        }
    };
}

/// Whether to take an unusual path here: sometimes true during a [`storm`], always false otherwise.
#[macro_export]
macro_rules! buggify {
    ($site:expr) => {
        $crate::RECORDING && $site.strikes()
    };
}

/// Whether a test has planted the bug of this name on this thread, so that the code is to take the wrong path.
///
/// It is constantly false without the feature `planted`, except in the unit tests of the crate that asks. An unknown
/// name does not compile in any build:
///
/// ```compile_fail,E0599
/// cluster_sites::planted!(NoSuchBug);
/// ```
#[macro_export]
macro_rules! planted {
    ($name:ident) => {
        (cfg!(test) || $crate::internal::PLANTING) && $crate::internal::is_planted($crate::internal::Bug::$name)
    };
}

/// A point between two steps, where no lock is held. In a test that schedules threads itself ([`at_crossings`](internal::at_crossings)), other
/// threads may run here. Otherwise it does nothing.
#[doc(hidden)]
#[macro_export]
macro_rules! crossing {
    () => {
        if $crate::RECORDING {
            $crate::internal::cross();
        }
    };
}
