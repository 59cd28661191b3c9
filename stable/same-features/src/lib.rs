//! Only the manifest matters. Cargo reuses a built dependency only if it and all below it have the same features.
