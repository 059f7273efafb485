//! Clusters of other builds of the program, such as an earlier release. They are measured in the same rounds, because
//! a machine's speed may change more between two runs than two builds differ.

use std::path::PathBuf;

use clap::Args;

use crate::Result;
use crate::cluster::Cluster;

#[derive(Debug, Args)]
pub(crate) struct BesideArgs {
    /// Another build of signpost, measured in the same rounds. May be given several times
    #[arg(long, value_name = "PROGRAM")]
    beside: Vec<PathBuf>,
}

impl BesideArgs {
    /// Starts a cluster of each program. Returns them with the programs' paths.
    pub(crate) async fn start(&self) -> Result<Vec<(String, Cluster)>> {
        let mut clusters = Vec::new();
        for program in &self.beside {
            let name = program.display().to_string();
            clusters.push((name, Cluster::start_program(program, &[]).await?));
        }
        Ok(clusters)
    }
}
