#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), twofold_client::Error> {
    let cluster = twofold_client::Cluster::connect(["127.0.0.1:1186"]).await?;
    #[derive(twofold_client::Record)]
    struct Fruit {
        name: String,
        price: Option<i32>,
    }

    let fruit = cluster.table("fruit")?.typed::<Fruit>()?;
    cluster.run(fruit.write(&Fruit { name: "plum".into(), price: Some(3) })).await?;
    for found in cluster.read_batch(&fruit, [["pear"], ["plum"]]).await? {
        println!("{:?}", found?.map(|fruit| fruit.price));
    }
    Ok(())
}
