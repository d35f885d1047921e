//! A program that reads large values with little memory.

use client::{Client, Config};

use crate::support::{alone, run};

methods! { Config {
    pace_responses: fn(Self) -> Self;
} }

#[test]
fn paced_responses_arrive_whole() {
    run(async {
        let (cluster, writer) = alone().await;
        let value = vec![7; 1 << 20];
        writer.put("large", value.clone()).await.expect("a put");
        let config = Config::new([cluster.servers[0].endpoint()]).pace_responses();
        let reader = Client::connect(config).await.expect("a client");
        assert_eq!(reader.get("large").await.expect("a read").kvs[0].value, value);
    });
}
