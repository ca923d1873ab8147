use alluvium_repair::{VerifyEvent, default_jobs, verify};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&dir)?;
    let segment = dir.join("00000000000000000000.log");
    std::fs::write(&segment, b"torn")?;

    let summary = verify(&[segment], default_jobs(), &mut |event| match event {
        VerifyEvent::Finding(found) => Ok(println!("{}: {}", found.kind.code(), found.detail)),
        VerifyEvent::Failure(error) => Err(error),
        _ => Ok(()),
    })?;
    assert_eq!(summary.damage, 1);
    Ok(std::fs::remove_dir_all(dir)?)
}
