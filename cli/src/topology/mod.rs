//! `twofold group` and `twofold rebalance`.

pub mod add;
mod follow;
pub mod home;
pub mod replicas;
mod report;

use clap::{Args, Subcommand};
use twofold_grpc::management::{
    ChangeTopologyRequest, GetLoadRequest, GetTopologyRequest, LoadStatus, TopologyStatus,
    change_topology_request::{Action, Control, MovePartition, RemoveGroup},
    placement_client::PlacementClient,
    topology_client::TopologyClient,
};
use twofold_proto::config::Address;

use crate::client::{Failure, at_leader};

#[derive(Subcommand)]
pub enum Group {
    /// Adds an empty node group, and explains how to start its nodes. `twofold rebalance` then moves data to it.
    Add(add::Add),
    /// Moves a node group's partitions to the other groups and removes it. Its nodes then exit.
    Remove {
        /// Group number, as shown by `twofold group list`.
        group: u32,
        /// Do not wait for snapshots and change streams that still need the group; they fail.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Moves a node group's partitions to the other groups, and keeps it running for lagging change streams.
    Drain {
        /// Group number, as shown by `twofold group list`.
        group: u32,
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Makes a data node the primary of all partitions of its group. Without arguments, shows the homes and the combined nodes.
    Home(home::Home),
    /// Lists the node groups with their partitions, rows and memory.
    List(Show),
    /// Shows the capacity, zones and request rate of each node group, and the hottest partitions and keys.
    Load(Show),
}

#[derive(Args)]
#[group(skip)]
pub struct Rebalance {
    #[command(subcommand)]
    command: Option<RebalanceCommand>,
    #[command(flatten)]
    options: MoveOptions,
}

#[derive(Subcommand)]
enum RebalanceCommand {
    /// Shows the node groups and the moves in progress.
    Status(Show),
    /// Shows progress until the current change has finished.
    Wait,
    /// Suspends the current change.
    Pause,
    /// Continues a paused change.
    Resume,
    /// Ends the current change. Partitions that have moved stay in their new groups.
    Cancel,
    /// Changes the rate limit of the current change.
    Rate {
        /// auto, unlimited, or a size per second such as 50MiB.
        rate: String,
    },
    /// Moves one partition, for example a hot one.
    Move {
        /// Partition number.
        partition: u32,
        /// Destination group.
        #[arg(long, value_name = "GROUP")]
        to: u32,
        #[command(flatten)]
        options: MoveOptions,
    },
}

#[derive(Args)]
pub struct Show {
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Default, PartialEq)]
pub struct MoveOptions {
    /// Check the request and show what would move.
    #[arg(long)]
    pub dry_run: bool,
    /// Rate limit: auto (slows down under load), unlimited, or a size per second such as 50MiB [default: auto]
    #[arg(long)]
    pub rate: Option<String>,
    /// Return once the change has started.
    #[arg(long, conflicts_with = "dry_run")]
    pub no_wait: bool,
}

impl Group {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        match self {
            Group::Add(add) => add.run(management).await,
            Group::Remove { group, force, options } => {
                options.start(management, Action::RemoveGroup(RemoveGroup { group, force })).await
            }
            Group::Drain { group, options } => options.start(management, Action::DrainGroup(group)).await,
            Group::Home(home) => home.run(management).await,
            Group::List(show) => show.run(management).await,
            Group::Load(Show { json }) => {
                let load = load(management).await?;
                match json {
                    true => println!("{:#}", twofold_grpc::topology::load_json(&load)),
                    false => print!("{}", report::load(&load)),
                }
                Ok(())
            }
        }
    }
}

impl Rebalance {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        let (control, rate, done) = match self.command {
            None => return self.options.start(management, Action::Control(Control::Rebalance.into())).await,
            Some(_) if self.options != MoveOptions::default() => {
                return Err(Failure("--dry-run, --rate and --no-wait cannot precede a subcommand".into()));
            }
            Some(RebalanceCommand::Move { partition, to, options }) => {
                return options
                    .start(management, Action::MovePartition(MovePartition { partition, to_group: to }))
                    .await;
            }
            Some(RebalanceCommand::Status(show)) => return show.run(management).await,
            Some(RebalanceCommand::Wait) => {
                return follow::until_done(management, status(management).await?).await;
            }
            Some(RebalanceCommand::Pause) => {
                (Control::Pause, String::new(), "paused; continue with `twofold rebalance resume`")
            }
            Some(RebalanceCommand::Resume) => {
                (Control::Resume, String::new(), "resumed; `twofold rebalance wait` shows the progress")
            }
            Some(RebalanceCommand::Cancel) => (
                Control::Cancel,
                String::new(),
                "cancelled; partitions that have moved stay in their new groups",
            ),
            Some(RebalanceCommand::Rate { rate }) => (Control::SetRate, rate, "the rate limit was changed"),
        };
        change(
            management,
            ChangeTopologyRequest { action: Some(Action::Control(control.into())), rate, dry_run: false },
        )
        .await?;
        println!("{done}");
        Ok(())
    }
}

impl Show {
    async fn run(self, management: &[Address]) -> Result<(), Failure> {
        let status = status(management).await?;
        match self.json {
            true => println!("{:#}", twofold_grpc::topology::json(&status)),
            false => print!("{}\n{}", groups_table(management, &status).await, report::progress(&status)),
        }
        Ok(())
    }
}

impl MoveOptions {
    /// Starts a change that moves partitions, and follows it.
    pub async fn start(self, management: &[Address], action: Action) -> Result<(), Failure> {
        let request = ChangeTopologyRequest {
            action: Some(action),
            rate: self.rate.unwrap_or_default(),
            dry_run: self.dry_run,
        };
        let status = change(management, request).await?;
        print!("{}", report::plan(&status));
        if self.dry_run {
            print!("\n{}\ndry run: nothing was changed\n", groups_table(management, &status).await);
        } else if self.no_wait {
            println!("started; `twofold rebalance status` shows the progress");
        } else {
            follow::until_done(management, status).await?;
        }
        Ok(())
    }
}

pub async fn change(
    management: &[Address],
    request: ChangeTopologyRequest,
) -> Result<TopologyStatus, Failure> {
    at_leader(management, async |channel| {
        Ok(TopologyClient::new(channel).change_topology(request.clone()).await?.into_inner())
    })
    .await
}

pub async fn status(management: &[Address]) -> Result<TopologyStatus, Failure> {
    at_leader(management, async |channel| {
        Ok(TopologyClient::new(channel).get_topology(GetTopologyRequest {}).await?.into_inner())
    })
    .await
}

async fn load(management: &[Address]) -> Result<LoadStatus, Failure> {
    at_leader(management, async |channel| {
        Ok(PlacementClient::new(channel).get_load(GetLoadRequest {}).await?.into_inner())
    })
    .await
}

async fn groups_table(management: &[Address], status: &TopologyStatus) -> String {
    // An earlier release reports no load, and all its groups have the same capacity.
    report::groups(status, &load(management).await.unwrap_or_default())
}
