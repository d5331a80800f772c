//! The lines of a script in UTF-8, or in UTF-16 with a byte order mark, as PowerShell writes it.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// Reads a script line by line.
pub struct Lines<R> {
    reader: R,
    /// Reads a code unit, if the script is in UTF-16.
    utf16: Option<fn([u8; 2]) -> u16>,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    /// Detects the encoding. The mark stays in the first line.
    pub async fn new(mut reader: R) -> io::Result<Lines<R>> {
        let utf16: Option<fn([u8; 2]) -> u16> = match reader.fill_buf().await? {
            [0xff, 0xfe, 0, 0, ..] | [0, ..] | [_, 0, ..] => return Err(wrong_encoding()),
            [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
            _ => None,
        };
        Ok(Lines { reader, utf16 })
    }

    /// The next line without its ending; `None` after the last.
    pub async fn next_line(&mut self) -> io::Result<Option<String>> {
        let line = if let Some(unit) = self.utf16 {
            let (mut units, mut pair) = (Vec::new(), [0; 2]);
            while units.last() != Some(&b'\n'.into()) && !self.reader.fill_buf().await?.is_empty() {
                self.reader.read_exact(&mut pair).await?;
                units.push(unit(pair));
            }
            String::from_utf16(&units).ok()
        } else {
            let mut bytes = Vec::new();
            self.reader.read_until(b'\n', &mut bytes).await?;
            String::from_utf8(bytes).ok()
        };
        Ok(line.ok_or_else(wrong_encoding)?.lines().next().map(str::to_owned))
    }
}

fn wrong_encoding() -> io::Error {
    let text = "the script is not valid UTF-8; convert it, for example with `iconv -f WINDOWS-1252 -t UTF-8`, \
                and dump binary values with --hex-blob";
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn marked_encodings_are_read_and_others_refused() {
        let text = "\u{feff}é\u{10a}\r\n\n😀";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for script in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let mut lines = Lines::new(&script[..]).await.unwrap();
            for expected in [Some("\u{feff}é\u{10a}"), Some(""), Some("😀"), None] {
                assert_eq!(lines.next_line().await.unwrap().as_deref(), expected);
            }
        }
        let error = Lines::new(&b"'\xe9'"[..]).await.unwrap().next_line().await.unwrap_err();
        assert!(error.to_string().contains("iconv"));
    }
}
