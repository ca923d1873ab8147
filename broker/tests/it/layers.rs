//! The top-level modules have no import cycle.

use std::fs;
use std::path::Path;

/// The top-level modules, lowest first. Each may import only those before it.
const LAYERS: &str = "error wire topic identity blocking settings security groups cluster \
                      replicas access tiered store net state publisher observe api server broker \
                      entry_points lib main";

#[test]
fn no_module_imports_a_higher_one() {
    let level = |name: &str| LAYERS.split(' ').position(|it| it == name);
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        let own = level(module).unwrap_or_else(|| panic!("add `{module}` to `LAYERS`"));
        for import in sources(&path).split("crate::").skip(1) {
            let names = match import.strip_prefix('{') {
                Some(group) => group.split(';').next().unwrap().split(',').collect(),
                None => vec![import],
            };
            for name in names {
                let mut words = name.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_');
                let name = words.next().unwrap();
                assert!(level(name) <= Some(own), "`{module}` imports the higher module `{name}`");
            }
        }
    }
}

/// Returns the text of a file, or of all files under a directory.
fn sources(path: &Path) -> String {
    let files = if path.is_dir() { testkit::files_below(path) } else { vec![path.into()] };
    files.iter().map(|file| fs::read_to_string(file).unwrap()).collect()
}
