use twofold_client::{Cluster, Column, ColumnType, Error, ErrorCode, NewTable};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let cluster = Cluster::connect(["127.0.0.1:1186"]).await?;
    let definition = NewTable::new("fruit")
        .column(Column::new("name", ColumnType::Text { max_chars: 30 }))
        .column(Column::new("price", ColumnType::I32))
        .primary_key(["name"]);
    let fruit = match cluster.create_table(definition).await {
        Err(error) if error.code() == ErrorCode::TableExists => cluster.table("fruit")?,
        created => created?,
    };

    cluster.run(fruit.write([("name", "pear".into()), ("price", 4.into())])).await?;
    if let Some(row) = cluster.run(fruit.read(["pear"])).await?.row {
        println!("pear: {:?}", row["price"]);
    }
    cluster.close().await;
    Ok(())
}
