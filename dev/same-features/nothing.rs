//! A package needs a target. No command builds this one, so selecting the package costs nothing.
