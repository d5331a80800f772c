//! Generates a program's man pages and shell completions from its command-line definition.
//!
//! The definitions are private to the programs, so each program runs the generator itself.

use std::{env, fs, io, path::Path, process};

use clap::{Command, CommandFactory};
use clap_complete::Shell;

const OPTION: &str = "--generate-docs";

/// If the command line is `PROGRAM --generate-docs DIR`, writes the files and exits. `DIR` is laid out like
/// `/usr/local/share`. Call this before parsing, so that the program's required arguments do not apply.
pub fn run_if_requested<Arguments: CommandFactory>() {
    let mut arguments = env::args_os().skip(1);
    if arguments.next().is_none_or(|first| first != OPTION) {
        return;
    }
    let command = Arguments::command();
    let name = command.get_name();
    let share = arguments.next().filter(|dir| !matches!(dir.as_encoded_bytes(), [] | [b'-', ..]));
    let (Some(share), None) = (share, arguments.next()) else {
        eprintln!("usage: {name} {OPTION} DIR");
        process::exit(2);
    };
    if let Err(error) = generate(&command, Path::new(&share)) {
        eprintln!("{name}: cannot write to {}: {error}", share.display());
        process::exit(1);
    }
    process::exit(0);
}

fn generate(command: &Command, share: &Path) -> io::Result<()> {
    let name = command.get_name();
    for (directory, file, script) in [
        ("bash-completion/completions", name.to_owned(), bash_completions(command)),
        ("zsh/site-functions", format!("_{name}"), completions(Shell::Zsh, command, name)),
        ("fish/vendor_completions.d", format!("{name}.fish"), completions(Shell::Fish, command, name)),
    ] {
        let directory = share.join(directory);
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(file), script)?;
    }
    let pages = share.join("man/man1");
    fs::create_dir_all(&pages)?;
    clap_mangen::generate_to(command.clone(), pages)
}

/// clap_complete's bash script misses the subcommands of a program whose name has a hyphen. Generate it under
/// an alias, and put the real name at the end of the `complete` lines.
fn bash_completions(command: &Command) -> String {
    let name = command.get_name();
    let alias = name.replace('-', "_");
    completions(Shell::Bash, command, &alias).replace(&format!(" {alias}\n"), &format!(" {name}\n"))
}

fn completions(shell: Shell, command: &Command, name: &str) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command.clone(), name, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}
