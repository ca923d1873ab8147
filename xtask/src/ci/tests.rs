//! Checks the stage tables.

use super::*;

fn parse(task: &str) -> flags::XtaskCmd {
    let words = task.split(' ').map(Into::into).collect();
    flags::Xtask::from_vec(words).expect(task).subcommand
}

fn selected(task: &str) -> Result<Vec<Stage>> {
    let flags::XtaskCmd::Ci(flags) = parse(task) else { panic!("{task}") };
    Ok(select(&flags)?.concat())
}

#[test]
fn every_stage_is_a_valid_command() {
    for stage in selected("ci --full").unwrap() {
        parse(&stage.task_with(u32::MAX));
    }
}

#[test]
fn no_stage_of_the_gate_takes_a_seed_or_stops_by_the_clock() {
    use flags::XtaskCmd as Cmd;
    for stage in GATE.concat() {
        let is_repeatable = match parse(stage.task) {
            Cmd::Crash(it) => it.traces.is_some() && !it.store,
            Cmd::Inject(it) => it.budget.is_none(),
            Cmd::Clients(_)
            | Cmd::Cluster(_)
            | Cmd::Fuzz(_)
            | Cmd::Kill(_)
            | Cmd::Live(_)
            | Cmd::Load(_)
            | Cmd::PowerCut(_)
            | Cmd::Shortages(_) => false,
            _ => true,
        };
        assert!(is_repeatable && stage.task_with(1) == stage.task_with(2), "{stage:?}");
    }
}

#[test]
fn stages_are_selected_by_name() {
    let stages = selected("ci --only spec,lint,test --skip lint").unwrap();
    assert_eq!(stages.iter().map(|it| it.name).collect::<Vec<_>>(), ["spec", "test"]);
    assert!(selected("ci --skip tests").unwrap_err().to_string().contains("unknown stage `tests`"));
}
