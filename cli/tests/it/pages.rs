//! Runs the examples in the command reference and the operator guides, and checks that the tests
//! cited in `docs/internals/kafka-facts.md` exist.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::disk::copy;
use crate::fixture::Host;
use crate::inspect::complete_checkout;

fn page(name: &str) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("docs");
    fs::read_to_string(docs.join(name)).unwrap()
}

/// Runs an example's commands in `dir` and returns the transcript.
fn transcript(dir: &Path, example: &str) -> String {
    let alluvium = Path::new(env!("CARGO_BIN_EXE_alluvium")).parent().unwrap();
    let path = format!("{}:/usr/bin:/bin", alluvium.display());
    let mut text = String::new();
    for command in example.lines().filter_map(|line| line.strip_prefix("$ ")) {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{command} 2>&1")]).env("PATH", &path).current_dir(dir);
        let output = shell.output().unwrap();
        writeln!(text, "$ {command}").unwrap();
        match output.status.code() {
            Some(0) => {}
            code => writeln!(text, "? {}", code.unwrap()).unwrap(),
        }
        text.push_str(str::from_utf8(&output.stdout).unwrap());
    }
    text
}

/// Returns whether `line` matches `expected`, in which `[..]` is a wildcard.
fn matches(line: &str, expected: &str) -> bool {
    match expected.split_once("[..]") {
        None => line == expected,
        Some((before, after)) => line.starts_with(before) && line.ends_with(after),
    }
}

/// Returns the `console` blocks of a page.
fn examples(page: &str) -> Vec<&str> {
    page.split("```console\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

fn assert_example(dir: &Path, example: &str) {
    let printed = transcript(dir, example);
    let same = printed.lines().count() == example.lines().count()
        && printed.lines().zip(example.lines()).all(|(line, text)| matches(line, text));
    assert!(same, "the page says\n{example}\nand the commands print\n{printed}");
}

/// Runs the steps of a guide in order on one log directory, `data`, after `prepare` has changed it.
fn follow_guide(name: &str, prepare: impl FnOnce(&Path)) {
    let host = Host(copy("disk"));
    host.rename("clean", "data");
    prepare(&host.path("data"));
    follow_page(&format!("guides/{name}.md"), host.0.path());
}

fn follow_page(name: &str, dir: &Path) {
    let page = page(name);
    let steps = examples(&page);
    assert!(!steps.is_empty());
    assert_eq!(page.matches("```").count(), 2 * steps.len(), "a code block is not `console`");
    for step in steps {
        assert_example(dir, step);
    }
}

#[test]
fn every_example_prints_what_the_page_says() {
    let page = page("reference/cli.md") + &page("reference/operations.md");
    let examples = examples(&page);
    assert!(examples.len() >= 17);
    for example in examples {
        assert_example(&copy("disk").path().join("clean"), example);
    }
}

#[test]
fn the_examples_in_how_the_log_works_print_what_the_page_says() {
    follow_page("how-the-log-works.md", &copy("disk").path().join("clean"));
}

#[test]
fn the_corrupt_segment_guide_repairs_the_partition() {
    follow_guide("corrupt-segment", |data| {
        let path = data.join("plain-0/00000000000000000000.log");
        let mut log = fs::read(&path).unwrap();
        log[2000] = b'X';
        fs::write(path, log).unwrap();
    });
}

#[test]
fn the_backup_reference_restores_the_partition() {
    // `cargo xtask drills` runs the runbooks of the guide against Kafka.
    let host = Host(copy("disk"));
    host.rename("clean", "data");
    follow_page("reference/backup.md", host.0.path());
}

#[test]
fn the_full_disk_guide_deletes_the_oldest_segment() {
    // The `full_disk` module runs `retain` on a file system without free blocks.
    follow_guide("full-disk", |_| {});
}

#[test]
fn the_hanging_transaction_guide_finds_the_start_offset() {
    let host = Host(copy("internal"));
    complete_checkout(&host, 1);
    follow_page("guides/hanging-transaction.md", host.0.path());
}

#[test]
fn the_examples_on_internal_topics_print_what_the_pages_say() {
    for name in ["reference/dump-log.md", "reference/inspection.md"] {
        follow_page(name, copy("internal").path());
    }
}

#[test]
fn the_stuck_cleaner_guide_compacts_the_backlog() {
    follow_guide("stuck-cleaner", |data| {
        fs::remove_file(data.join("cleaner-offset-checkpoint")).unwrap();
    });
}

#[test]
fn every_command_has_an_example() {
    let page = page("reference/cli.md");
    let headings = page.lines().filter_map(|line| line.strip_prefix("## "));
    let shown: BTreeSet<&str> =
        headings.flat_map(|heading| heading.split([' ', ',']).take(3)).collect();
    for command in alluvium::command().get_subcommands() {
        assert!(shown.contains(command.get_name()), "{}", command.get_name());
    }
}

#[test]
fn every_fact_names_tests_that_are_there() {
    let page = page("internals/kafka-facts.md");
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("docs/internals");
    let facts: Vec<&str> = page.split("\n- ").skip(1).collect();
    assert!(!facts.is_empty());
    for fact in facts {
        let title = fact.lines().next().unwrap();
        let links: Vec<&str> = fact.split("[test](").skip(1).collect();
        assert!(!links.is_empty(), "{title}");
        for link in links {
            let (file, rest) = link.split_once(" \"").unwrap();
            let (test, _) = rest.split_once('"').unwrap();
            let source = fs::read_to_string(docs.join(file)).unwrap();
            assert!(
                source.contains(&format!("#[test]\nfn {test}()"))
                    || source.contains(&format!("    #[test]\n    fn {test}()")),
                "{title}: {test}"
            );
        }
    }
}

#[test]
fn the_commands_in_the_readme_succeed() {
    let host = Host(copy("disk"));
    host.rename("clean", "data");
    let readme = page("../README.md").replace("orders-0", "plain-0");
    let commands: Vec<_> = readme.lines().filter(|line| line.starts_with("alluvium ")).collect();
    assert!(commands.len() >= 5);
    for command in commands {
        let printed = transcript(host.0.path(), &format!("$ {command}"));
        assert!(printed.lines().nth(1).is_some_and(|line| !line.starts_with("? ")), "{printed}");
    }
}
