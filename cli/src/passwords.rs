//! Keeps passwords out of the process list and the shell's history.

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io::{Read, read_to_string},
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::Path,
};

use twofold_proto::error::{Error, ErrorCode};

const PASSWORD_BYTES_MAX: usize = 1024;

/// The first line of the file that `--source-password-file` names.
pub fn read_password(path: &Path) -> Result<String, Error> {
    let invalid = |reason: String| {
        Error::new(ErrorCode::Replication, format!("--source-password-file {}: {reason}", path.display()))
    };
    let text = File::open(path).and_then(|file| read_to_string(file.take(2 * PASSWORD_BYTES_MAX as u64)));
    let text = text.map_err(|error| invalid(error.to_string()))?;
    let password = text.lines().next().filter(|line| (1..=PASSWORD_BYTES_MAX).contains(&line.len()));
    password
        .map(String::from)
        .ok_or_else(|| invalid(format!("the first line must have 1 to {PASSWORD_BYTES_MAX} bytes")))
}

/// Whether SQL may contain a password.
pub fn may_be_in(sql: &str) -> bool {
    let sql = sql.to_lowercase();
    sql.contains("identified") || sql.contains("password")
}

/// Overwrites the passwords in this process's arguments, which every user of the machine can read. Call it after parsing them.
pub fn hide_in_process_list() {
    let has_password = |argument: OsString| {
        let mut hidden = argument.as_bytes().to_vec();
        hide(&mut hidden);
        hidden != argument.as_bytes()
    };
    if env::args_os().any(has_password) {
        // Without `/proc`, there is no process list either.
        _ = overwrite_arguments();
    }
}

fn overwrite_arguments() -> Option<()> {
    // Fields 48 and 49 of proc_pid_stat(5). Field 2 is the program's name, which can contain spaces.
    let status = fs::read_to_string("/proc/self/stat").ok()?;
    let mut fields = status.rsplit_once(") ")?.1.split(' ').skip(45).map(str::parse::<u64>);
    let (start, end) = (fields.next()?.ok()?, fields.next()?.ok()?);
    let memory = File::options().read(true).write(true).open("/proc/self/mem").ok()?;
    let mut arguments = vec![0; end.checked_sub(start)? as usize];
    memory.read_exact_at(&mut arguments, start).ok()?;
    arguments.split_mut(|&byte| byte == 0).for_each(hide);
    memory.write_all_at(&arguments, start).ok()
}

/// Hides a URL's password, and everything from the first string of SQL that may have one.
fn hide(argument: &mut [u8]) {
    let is_sql = may_be_in(&String::from_utf8_lossy(argument));
    let quote = argument.iter().position(|byte| b"'\"".contains(byte)).filter(|_| is_sql);
    if let Some(scheme_end) = argument.windows(3).position(|bytes| bytes == b"://")
        && let Some(at) = argument.iter().rposition(|&byte| byte == b'@')
        && let Some(colon) = (scheme_end + 3..at).find(|&place| argument[place] == b':')
    {
        argument[colon + 1..at].fill(b'x');
    }
    if let Some(quote) = quote {
        argument[quote + 1..].fill(b'x');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_arguments_with_passwords_change() {
        for (given, shown) in [
            ("--from=mysql://ann:a:b@c@db:3306", "--from=mysql://ann:xxxxx@db:3306"),
            ("mysql://ann@db:3306", "mysql://ann@db:3306"),
            ("CREATE USER a Identified BY 'b'", "CREATE USER a Identified BY 'xx"),
            ("SET PASSWORD = \"b\"", "SET PASSWORD = \"xx"),
            ("SELECT 'a'", "SELECT 'a'"),
            ("--password-file=a", "--password-file=a"),
        ] {
            let mut argument = given.as_bytes().to_vec();
            hide(&mut argument);
            assert_eq!(String::from_utf8(argument).unwrap(), shown);
        }
    }
}
