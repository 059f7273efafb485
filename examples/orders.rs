//! Sends a message and receives it.

use std::error::Error;

use signpost_mq::Message;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Or the namesrvAddr of stock name servers: "ns1:9876;ns2:9876".
    let order = send_and_receive("http://127.0.0.1:8876").await?;
    assert_eq!(order, "42 paper clips");
    Ok(())
}

pub(crate) async fn send_and_receive(addresses: &str) -> Result<String, Box<dyn Error>> {
    let mq = signpost_mq::connect(addresses).await?;
    mq.create_topic("orders", 4).await?;
    mq.producer()?.send(&Message::new("orders", "42 paper clips").with_tag("new")).await?;

    let mut consumer = mq.consumer("billing").subscribe("orders", "new || paid").start().await?;
    let order = consumer.recv().await;
    let text = order.text()?;
    order.ack();
    consumer.close().await?;
    Ok(text)
}
