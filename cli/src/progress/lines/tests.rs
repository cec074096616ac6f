use super::*;

const RUNNING: (TaskState, Option<&str>) = (TaskState::Running, None);

fn report(states: &[(TaskState, Option<&str>)], total: usize) -> Report {
    let slots = states.iter().enumerate();
    let slots = slots.map(|(position, (state, error))| SlotProgress {
        position,
        node: None,
        state: *state,
        error: error.map(str::to_owned),
    });
    Report {
        verdict: Verdict::Open,
        progress: Progress {
            name: "ng".to_owned(),
            total,
            running: states.iter().filter(|slot| **slot == RUNNING).count(),
            slots: slots.collect(),
            ..Progress::default()
        },
        ports: Vec::new(),
        notes: Vec::new(),
        warnings: Vec::new(),
    }
}

fn converged(name: &str) -> Report {
    let mut report = report(&[RUNNING], 1);
    report.progress.name = name.to_owned();
    report.verdict = Verdict::Converged;
    report
}

#[test]
fn the_screen_is_dockers() {
    let no_node = "no suitable node\n(insufficient resources on 2 nodes)";
    let states = [
        RUNNING,
        (TaskState::Preparing, None),
        (TaskState::Pending, Some(no_node)),
    ];
    let expected = [
        "overall progress: 1 out of 4 tasks",
        "1/4: running   [==================================================>]",
        "2/4: preparing [=================================>                 ]",
        "3/4: no suitable node (insufficient resources on 2 nodes)",
        "4/4: new       [=====>                                             ]",
    ];
    assert_eq!(tasks_screen(&report(&states, 4)), expected);
    let mut all = report(&[RUNNING], 1);
    all.progress.watching = Some(Duration::from_secs(5));
    assert_eq!(
        tasks_screen(&all)[2],
        "verify: Waiting 5 seconds to verify that tasks are stable..."
    );
    assert_eq!(
        tasks_screen(&converged("ng"))[2],
        "verify: Service ng converged"
    );
}

#[test]
fn a_task_counts_until_its_successor_runs() {
    let mut moving = report(&[RUNNING, (TaskState::Preparing, None)], 2);
    moving.progress.relieving = 1;
    assert_eq!(
        tasks_screen(&moving)[0],
        "overall progress: 2 out of 2 tasks (1 being replaced)"
    );
}

#[test]
fn many_tasks_are_summed_up() {
    assert_eq!(
        tasks_screen(&report(&[], 21)),
        ["overall progress: 0 out of 21 tasks"]
    );
    assert!(tasks_screen(&report(&[RUNNING], 10))[1].starts_with(" 1/10: running"));
}

#[test]
fn a_log_gets_each_change_once() {
    let changes = |last, now| changes(Layout::Tasks, last, now);
    let first = report(&[(TaskState::Pending, None)], 1);
    assert_eq!(
        changes(None, &first),
        ["overall progress: 0 out of 1 tasks"]
    );
    let second = report(&[(TaskState::Rejected, Some("No such image: x"))], 1);
    assert_eq!(changes(Some(&first), &second), ["1/1: No such image: x"]);
    let third = report(&[(TaskState::Preparing, Some("No such image: x"))], 1);
    assert_eq!(changes(Some(&second), &third), [""; 0]);
}

#[test]
fn the_log_of_a_stack_names_each_service() {
    let changes = |last, now| changes(Layout::Services, last, now);
    let (starting, done) = (report(&[(TaskState::Starting, None)], 1), converged("ng"));
    let verdict = "verify: Service ng converged";
    assert_eq!(changes(None, &done), [verdict]);
    assert_eq!(
        changes(Some(&starting), &done),
        ["ng: overall progress: 1 out of 1 tasks", verdict]
    );
    assert_eq!(changes(Some(&done), &done), [""; 0]);
}

#[test]
fn all_services_of_a_stack_share_one_screen() {
    let mut waiting = report(&[], 2);
    waiting.progress.waits_for = vec!["database".to_owned()];
    let expected = [
        "overall progress: 1 out of 2 services",
        "cache  1/1  converged",
        "ng     0/2  waits for database",
    ];
    assert_eq!(
        services_screen(&[converged("cache"), waiting.clone()]),
        expected
    );
    let mut many = vec![converged("cache"); 70];
    many.extend(vec![waiting; 30]);
    let screen = services_screen(&many);
    assert_eq!(screen[0], "overall progress: 70 out of 100 services");
    assert_eq!(screen[1], "ng  0/2  waits for database");
    assert_eq!(screen[21..], ["and 10 more"]);
}

#[test]
fn jobs_show_what_has_completed() {
    let failed = (TaskState::Failed, Some("task: non-zero exit (1)"));
    let mut some = report(&[(TaskState::Complete, None), RUNNING, failed], 5);
    some.progress.job = Some(JobProgress {
        completed: 1,
        at_once: 2,
    });
    let expected = [
        "job progress: 1 out of 5 complete",
        "active tasks: 1 out of 2 tasks",
        "1/5: complete  [==================================================>]",
        "2/5: running   [=============================================>     ]",
        "3/5: task: non-zero exit (1)",
        "4/5: new       [=====>                                             ]",
        "5/5: new       [=====>                                             ]",
    ];
    assert_eq!(tasks_screen(&some), expected);
}

#[test]
fn nodes_are_named() {
    let mut none = report(&[], 0);
    none.progress.by_node = true;
    assert_eq!(
        tasks_screen(&none),
        ["overall progress: waiting for new tasks"]
    );
    let mut one = report(&[RUNNING], 1);
    one.progress.by_node = true;
    one.progress.slots[0].node = Some("1uubz3hcx3oh".to_owned());
    assert_eq!(
        tasks_screen(&one)[1],
        "1uubz3hcx3oh: running   [==================================================>]"
    );
}
