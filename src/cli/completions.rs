//! `signpost completions`: lets a shell complete commands and options.

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;

use super::Cli;
use crate::failure::{Failure, OK};
use crate::output;

/// Prints a script with which a shell completes commands and options
///
/// For the running bash: source <(signpost completions bash). For good, save it where the shell looks:
/// ~/.local/share/bash-completion/completions/signpost, ~/.config/fish/completions/signpost.fish, or
/// for zsh as _signpost in a directory of $fpath.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run(options: &CompletionsArgs) -> Result<u8, Failure> {
    // The generator panics when it cannot write, for instance to a closed pipe. So it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut Cli::command(), "signpost", &mut script);
    output::text(&String::from_utf8_lossy(&script))?;
    Ok(OK)
}
