//! `twofold group home`.

use clap::Args;
use twofold_grpc::management::{
    GetHomesRequest, HomeStatus, SetHomeRequest, TopologyStatus, homes_client::HomesClient,
    set_home_request::Change,
};
use twofold_proto::config::Address;

use crate::client::{Failure, at_leader};

#[derive(Args)]
pub struct Home {
    /// Name or ID of the data node that becomes the home of its group.
    node: Option<String>,
    /// Spread the primaries of this group over its nodes again.
    #[arg(long, value_name = "GROUP", conflicts_with = "node")]
    clear: Option<u32>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Home {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        let topology = super::status(management).await?;
        let change = match self.node {
            Some(node) => Some(Change::Node(data_node(&topology, &node)?)),
            None => self.clear.map(Change::ClearGroup),
        };
        let homes = match change {
            Some(change) => set(management, change).await?,
            None => status(management).await?,
        };
        if self.json {
            let group = |group: &twofold_grpc::management::home_status::Group| {
                let combined: std::collections::BTreeMap<_, _> = group.combined.iter().collect();
                serde_json::json!({ "id": group.id, "home": group.home, "combined": combined })
            };
            println!(
                "{:#}",
                serde_json::json!({ "groups": homes.groups.iter().map(group).collect::<Vec<_>>() })
            );
        } else {
            print!("{}", table(&topology, &homes));
        }
        Ok(())
    }
}

fn data_node(topology: &TopologyStatus, node: &str) -> Result<u32, Failure> {
    let mut nodes = topology.groups.iter().flat_map(|group| &group.nodes);
    let found = nodes.find(|(id, name)| *name == node || id.to_string() == node);
    found
        .map(|(id, _)| *id)
        .ok_or_else(|| Failure(format!("`{node}` is not a data node; `twofold group list` shows them")))
}

fn table(topology: &TopologyStatus, homes: &HomeStatus) -> String {
    let name = |id: &u32| {
        let known = topology.groups.iter().find_map(|group| group.nodes.get(id));
        known.cloned().unwrap_or_else(|| id.to_string())
    };
    let rows = homes.groups.iter().map(|group| {
        let mut combined: Vec<_> =
            group.combined.iter().map(|(data, api)| format!("{} with API node {api}", name(data))).collect();
        combined.sort();
        let combined = if combined.is_empty() { "-".into() } else { combined.join(", ") };
        [group.id.to_string(), group.home.as_ref().map_or("-".into(), name), combined]
    });
    let rows: Vec<_> = [["GROUP", "HOME", "COMBINED"].map(String::from)].into_iter().chain(rows).collect();
    twofold_grpc::show::aligned(&rows)
}

async fn set(management: &[Address], change: Change) -> Result<HomeStatus, Failure> {
    at_leader(management, async |channel| {
        Ok(HomesClient::new(channel).set_home(SetHomeRequest { change: Some(change) }).await?.into_inner())
    })
    .await
}

pub async fn status(management: &[Address]) -> Result<HomeStatus, Failure> {
    at_leader(management, async |channel| {
        Ok(HomesClient::new(channel).get_homes(GetHomesRequest {}).await?.into_inner())
    })
    .await
}
