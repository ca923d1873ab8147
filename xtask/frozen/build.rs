//! Turns each file in `programs` into a module, so that all of them need one link step.

use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs};

/// The imports that the docs omit from their two-line fragments.
const IMPORTS: [(&str, &str); 2] = [
    ("node.rs", "use alluvium_log::Log;"),
    ("tiered-storage.rs", "use alluvium_store::{Config, Store};"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=programs");
    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    let mut modules = String::new();
    let mut table = String::new();
    for entry in fs::read_dir("programs")? {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        fs::write(out_dir.join(&file), module_source(&file, &fs::read_to_string(entry.path())?))?;
        let module = file.trim_end_matches(".rs").replace('-', "_");
        // A frozen program cannot follow new lints. The path is relative to the generated index.
        writeln!(modules, "#[allow(warnings)] #[path = {file:?}] mod {module};")?;
        writeln!(table, "({file:?}, {module}::run_frozen),")?;
    }
    let index = format!("{modules}const PROGRAMS: &[Program] = &[{table}];");
    Ok(fs::write(out_dir.join("index.rs"), index)?)
}

/// Completes a program as rustdoc does, and adds an entry point, because its `main` is private.
fn module_source(file: &str, program: &str) -> String {
    let lines: Vec<_> = program.lines().map(|it| it.strip_prefix("# ").unwrap_or(it)).collect();
    let mut code = lines.join("\n");
    if !code.contains("fn main(") {
        let imports = IMPORTS.iter().find(|it| it.0 == file).map_or("", |it| it.1);
        let result = if code.contains("Ok::<") { "" } else { "Ok(())" };
        let signature = "fn main() -> Result<(), Box<dyn std::error::Error>>";
        code = format!("{imports} {signature} {{ {code}\n{result} }}");
    }
    let report = "std::process::Termination::report(main())";
    format!("{code}\npub(crate) fn run_frozen() -> std::process::ExitCode {{ {report} }}\n")
}
