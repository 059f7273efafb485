//! `signpost man` and `completions`: manual pages and scripts for shells, made from the same definitions as `--help`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Command, CommandFactory as _};
use clap_complete::Shell;
use clap_mangen::Man;

use super::Cli;
use crate::failure::{Failure, OK, about_option};
use crate::output;

/// Prints a manual page, or writes all of them into a directory
///
/// To read one: signpost man cluster status | man -l -
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// The command whose page is printed [default: signpost itself]
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
    /// Write the pages of that command and of all below it into this directory, such as
    /// /usr/local/share/man/man1
    #[arg(long, value_name = "DIR")]
    out_dir: Option<PathBuf>,
}

pub(crate) fn run(options: &ManArgs) -> Result<u8, Failure> {
    let mut tree = Cli::command().disable_help_subcommand(true);
    // This gives each command its full name and the global options.
    tree.build();
    let command = options.command.iter().try_fold(&tree, |command, name| below(command, name))?;
    match &options.out_dir {
        Some(dir) => fs::create_dir_all(dir)
            .and_then(|()| write_pages(command, dir))
            .map_err(|error| about_option("out-dir", dir.display(), error))?,
        None => {
            let mut page = Vec::new();
            page_of(command).render(&mut page)?;
            output::text(&String::from_utf8_lossy(&page))?;
        }
    }
    Ok(OK)
}

/// The command's page. Its footer names the program; by default it would name the command's last word.
fn page_of(command: &Command) -> Man {
    Man::new(command.clone()).source(concat!("signpost ", env!("CARGO_PKG_VERSION")))
}

fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    page_of(command).generate_to(dir)?;
    let mut shown = command.get_subcommands().filter(|command| !command.is_hide_set());
    shown.try_for_each(|command| write_pages(command, dir))
}

fn below<'a>(command: &'a Command, name: &str) -> Result<&'a Command, Failure> {
    command.find_subcommand(name).ok_or_else(|| {
        let above = command.get_bin_name().unwrap_or(command.get_name());
        Failure::usage(format!("`{above}` has no command {name:?}: see `{above} --help`"))
    })
}

/// Prints a script with which a shell completes commands and options
///
/// For the running bash: source <(signpost completions bash). To install it, save it where the shell
/// looks: ~/.local/share/bash-completion/completions/signpost,
/// ~/.config/fish/completions/signpost.fish, or for zsh as _signpost in a directory of $fpath.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn completions(options: &CompletionsArgs) -> Result<u8, Failure> {
    // The generator panics when it cannot write, for instance to a closed pipe. So it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut Cli::command(), "signpost", &mut script);
    output::text(&String::from_utf8_lossy(&script))?;
    Ok(OK)
}
