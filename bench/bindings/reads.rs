//! Batched reads with the Rust client. See `compare.py` for the arguments and the output.

use std::{error::Error, time::Instant};

use twofold_client::Cluster;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let numbers = std::env::args().skip(2).map(|text| text.parse()).collect::<Result<Vec<i64>, _>>()?;
    let [port, rows, batch] = numbers[..] else { return Err("expected: twofold PORT ROWS BATCH".into()) };
    let cluster = Cluster::connect([format!("127.0.0.1:{port}")]).await?;
    let (users, mut state) = (cluster.table("bindings.users")?, 1);
    for line in std::io::stdin().lines() {
        let (seconds, start, mut count) = (line?.parse()?, Instant::now(), 0);
        while start.elapsed().as_secs_f64() < seconds {
            let reads = (0..batch).map(|_| {
                state = state * 48271 % 2147483647;
                users.read([state % rows])
            });
            for outcome in cluster.batch(reads).await? {
                outcome?.row.ok_or("a row is missing")?;
            }
            count += batch;
        }
        println!("{}", count as f64 / start.elapsed().as_secs_f64());
    }
    Ok(())
}
