//! A page of text that is drawn again and again, in a terminal.

use std::{
    io::{self, IsTerminal, Write, stdin, stdout},
    time::Duration,
};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use crate::client::Failure;

/// The terminal's second screen and no cursor; and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
/// What Ctrl-C sends where it is no signal.
const INTERRUPT: u8 = 3;
/// Between two looks for keys.
const KEYS_EVERY: Duration = Duration::from_millis(50);

/// Whether somebody looks, who could end it by a key.
pub fn is_there() -> bool {
    stdin().is_terminal() && stdout().is_terminal()
}

/// The terminal while pages are drawn; when this is dropped it is as before.
struct Screen {
    former: Termios,
}

impl Screen {
    fn open() -> io::Result<Screen> {
        let screen = Screen { former: tcgetattr(stdin())? };
        let mut modes = screen.former.clone();
        // Keys come at once and are not shown. Ctrl-C is a key too: a signal would leave the terminal like this.
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        // A read returns what there is, if only nothing.
        modes.special_codes[SpecialCodeIndex::VMIN] = 0;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(stdin(), OptionalActions::Now, &modes)?;
        print!("{ENTER}");
        Ok(screen)
    }

    fn draw(&self, page: &str) -> io::Result<()> {
        let size = tcgetwinsize(stdout())?;
        let mut output = stdout().lock();
        write!(output, "{}", fit(page, size.ws_row.into(), size.ws_col.into()))?;
        output.flush()
    }

    /// Waits until the user has enough.
    async fn ended(&self) -> io::Result<()> {
        loop {
            sleep(KEYS_EVERY).await;
            let mut keys = [0; 64];
            let read = rustix::io::read(stdin(), &mut keys)?;
            if keys[..read].iter().any(|key| matches!(key, b'q' | b'Q' | &INTERRUPT)) {
                return Ok(());
            }
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Who has closed the terminal does not miss it.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.former);
        let _ = write!(stdout(), "{LEAVE}").and_then(|()| stdout().flush());
    }
}

/// Draws over the page before, without a flicker: as much as there is room for. The last column stays free: behind a
/// character there the rest of the line, which is erased, would begin with it.
fn fit(page: &str, rows: usize, columns: usize) -> String {
    let columns = columns.saturating_sub(1);
    let lines = page.lines().take(rows).map(|line| line.chars().take(columns).collect::<String>() + "\x1b[K");
    format!("\x1b[H{}\x1b[J", lines.collect::<Vec<_>>().join("\r\n"))
}

/// Draws each page that comes, until the user presses q or Ctrl-C, or the process is told to end.
///
/// # Errors
/// If the terminal fails, or no page can be made.
pub async fn live(mut next: impl AsyncFnMut() -> Result<String, Failure>) -> Result<(), Failure> {
    let mut terminated = signal(SignalKind::terminate())?;
    let screen = Screen::open()?;
    loop {
        tokio::select! {
            ended = screen.ended() => return Ok(ended?),
            _ = terminated.recv() => return Ok(()),
            page = next() => screen.draw(&page?)?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_cut_to_the_screen() {
        assert_eq!(fit("«abc»\nd\ne\n", 2, 4), "\x1b[H«ab\x1b[K\r\nd\x1b[K\x1b[J");
        assert_eq!(fit("", 2, 3), "\x1b[H\x1b[J");
    }
}
