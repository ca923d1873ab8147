//! Reads one history per line, and prints `Ok`, `Illegal` or `Unknown` for each.

#[path = "../../src/history.rs"]
#[expect(dead_code, reason = "only the checker records histories")]
mod history;
mod model;

use std::io;

fn main() -> io::Result<()> {
    for line in io::stdin().lines() {
        let steps: Vec<_> = serde_json::from_str(&line?)?;
        println!("{:?}", model::check(&steps));
    }
    Ok(())
}
