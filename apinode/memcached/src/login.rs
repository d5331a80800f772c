//! Who a client is, where that has to be said: as memcached has it with `-Y`, by a `set` that comes first, of any key, whose value is
//! the name, a space, and the password (protocol.txt, «Authentication»).

/// Bytes of the line and the value that say it, at most.
const LOGIN_MAX: usize = 2048;

/// What a client that is not known yet has said.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Said {
    /// Not all of it has come.
    Part,
    /// Something else, that is so many bytes long.
    Other(usize),
    /// More than a name and a password are.
    TooMuch,
    /// A name and a password, in so many bytes.
    Login(usize, String, Vec<u8>),
}

/// Reads what the client begins with.
pub fn login(input: &[u8]) -> Said {
    let Some(end) = input.iter().position(|&byte| byte == b'\n') else {
        return if input.len() > LOGIN_MAX { Said::TooMuch } else { Said::Part };
    };
    let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
    let words: Vec<&[u8]> = line.split(|&byte| byte == b' ').filter(|word| !word.is_empty()).collect();
    let length = match words[..] {
        [b"set", _, _, _, length, ..] => str::from_utf8(length).ok().and_then(|length| length.parse().ok()),
        _ => None,
    };
    let Some(length) = length else { return Said::Other(end + 1) };
    if length > LOGIN_MAX {
        return Said::TooMuch;
    }
    let whole = end + 1 + length;
    match input.get(end + 1..whole) {
        Some(value) if input.len() >= whole + 2 => {
            let space = value.iter().position(|&byte| byte == b' ').unwrap_or(length);
            let (name, password) = (&value[..space], value.get(space + 1..).unwrap_or_default());
            Said::Login(whole + 2, String::from_utf8_lossy(name).into_owned(), password.to_vec())
        }
        _ => Said::Part,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_says_who_it_is() {
        let said = Said::Login(24, "ann".into(), b"s e c".to_vec());
        let whole = b"set a 0 0 9\r\nann s e c\r\nget a\r\n";
        assert_eq!(login(whole), said);
        assert_eq!(login(&whole[..24]), said);
        (0..24).for_each(|length| assert_eq!(login(&whole[..length]), Said::Part, "{length}"));
        assert_eq!(login(b"set a 0 0 3\r\nann\r\n"), Said::Login(18, "ann".into(), Vec::new()));
        assert_eq!(login(b"get a\r\nget b\r\n"), Said::Other(7));
        assert_eq!(login(b"set a 0 0 x\r\n"), Said::Other(13));
        assert_eq!(login(b"set a 0 0 18446744073709551615\r\n"), Said::TooMuch);
        assert_eq!(login(&[b'x'; LOGIN_MAX + 1]), Said::TooMuch);
    }
}
