//! Single key presses from a Unix terminal.

use std::io::{Read as _, stdin};

use rustix::process::getpgrp;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr};

/// Completes when `q` is pressed; never, if there is no keyboard.
pub(super) async fn quit() {
    if let Some(_restored_on_drop) = Unbuffered::enter() {
        let pressed =
            tokio::task::spawn_blocking(|| stdin().lock().bytes().map_while(Result::ok).any(|key| key == b'q'));
        if pressed.await.unwrap_or_default() {
            return;
        }
    }
    std::future::pending().await
}

/// A terminal that delivers keys at once and without an echo. Holds its former settings.
struct Unbuffered(Termios);

impl Unbuffered {
    fn enter() -> Option<Self> {
        // A process in the background would be stopped for touching the terminal.
        tcgetpgrp(stdin()).ok().filter(|foreground| *foreground == getpgrp())?;
        let former = tcgetattr(stdin()).ok()?;
        let mut wanted = former.clone();
        wanted.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        wanted.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(stdin(), OptionalActions::Now, &wanted).ok()?;
        Some(Self(former))
    }
}

impl Drop for Unbuffered {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}
