use alluvium_metadata::{ImageBuilder, Message, MetadataError, Uuid};

fn main() -> Result<(), MetadataError> {
    let topic = Message::topic("orders", Uuid::from_bytes([7; 16])).encode()?;
    let config = Message::topic_config("orders", "retention.ms", Some("-1")).encode()?;
    assert_eq!(
        Message::decode_metadata(&topic)?.json().to_string(),
        r#"{"name":"orders","topicId":"BwcHBwcHBwcHBwcHBwcHBw"}"#,
    );

    let mut builder = ImageBuilder::new();
    builder.apply(&topic)?;
    builder.apply(&config)?;
    assert_eq!(builder.finish().topic_configs("orders")["retention.ms"], "-1");
    Ok(())
}
