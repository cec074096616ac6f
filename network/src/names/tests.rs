use super::*;
use crate::example;
use crate::table::Table;
use crate::table::TaskState::{Draining, Placed, Ready, Starting};

/// `web1` is in both networks, and asks from the first.
fn table() -> Table {
    let mut table = example::table("a");
    let web = Task {
        address: [10, 209, 0, 40].into(),
        ..table.networks[0].services[1].tasks[0].clone()
    };
    table.networks[1].services[0].tasks[0] = web;
    table
}

const WEB: [u8; 4] = [10, 208, 0, 20];
const DB: [u8; 4] = [10, 208, 0, 31];

#[track_caller]
fn check(table: &Table, asker: [u8; 4], name: &str, expected: &str) {
    let index = Index::new(table.clone());
    let name = Name::from_str_relaxed(name).unwrap();
    let found = match look_up(&index, asker.into(), &name) {
        Meaning::Addresses(found) => {
            let found: Vec<_> = found.iter().flatten().map(ToString::to_string).collect();
            found.join(" ")
        }
        Meaning::Reverse(name) => name,
        Meaning::Unknown => "unknown".to_owned(),
        Meaning::Elsewhere => "elsewhere".to_owned(),
    };
    assert_eq!(found, expected, "{name}");
}

#[test]
fn names_of_services() {
    for (name, expected) in [
        ("db.", "10.208.0.10"),
        ("DB.", "10.208.0.10"),
        ("db-alias.", "10.208.0.10"),
        ("db.net208.", "10.208.0.10"),
        ("Db-Alias.NET208.", "10.208.0.10"),
        ("tasks.db.", "10.208.0.31 10.208.0.32"),
        ("tasks.db.net208.", "10.208.0.31 10.208.0.32"),
        ("other.", "10.209.0.10"),
        ("other.net208.", "elsewhere"),
        ("example.com.", "elsewhere"),
        ("tasks.", "elsewhere"),
        (".", "elsewhere"),
    ] {
        check(&table(), WEB, name, expected);
    }
    check(&table(), DB, "other.", "elsewhere");
    check(&table(), DB, "other.net209.", "elsewhere");
    // An address that no task of this node has.
    check(&table(), [10, 208, 0, 32], "db.", "unknown");
}

#[test]
fn the_network_of_the_question_comes_first() {
    let mut table = table();
    table.networks[1].services[0].name = "db".to_owned();
    check(&table, WEB, "db.", "10.208.0.10");
    check(&table, [10, 209, 0, 40], "db.", "10.209.0.10");
    check(&table, WEB, "db.net209.", "10.209.0.10");
}

#[test]
fn services_without_a_name_are_not_found() {
    let mut table = table();
    table.networks[0].services[1].name = String::new();
    check(&table, WEB, ".", "elsewhere");
    check(&table, WEB, "tasks.", "elsewhere");
    check(&table, WEB, "net208.", "elsewhere");
    check(&table, WEB, "db.", "10.208.0.10");
}

#[test]
fn an_alias_can_be_shared() {
    let mut table = table();
    let web = &mut table.networks[0].services[1];
    web.aliases = vec!["db".to_owned(), "cache.example".to_owned()];
    check(&table, WEB, "db.", "10.208.0.10 10.208.0.11");
    check(&table, WEB, "cache.example.", "10.208.0.11");
}

#[test]
fn other_stacks_find_a_service_with_private_names_only_by_its_full_names() {
    let mut table = table();
    let db = &mut table.networks[0].services[0];
    (db.name, db.stack) = ("pr_db".to_owned(), "pr".to_owned());
    (db.aliases, db.has_private_names) = (vec!["db".to_owned()], true);
    db.tasks[0].identity = Some(crate::table::Identity {
        slot: 1,
        host_names: vec!["postgres".to_owned(), "pr-db-1".to_owned()],
        awaits_health: false,
    });
    let all = "10.208.0.31 10.208.0.32";
    for (name, for_others, for_own_stack) in [
        ("db.", "elsewhere", "10.208.0.10"),
        ("db.net208.", "elsewhere", "10.208.0.10"),
        ("tasks.db.", "elsewhere", all),
        ("postgres.", "elsewhere", "10.208.0.31"),
        ("PR_db.", "10.208.0.10", "10.208.0.10"),
        ("tasks.pr_db.net208.", all, all),
        ("pr-db-1.", "10.208.0.31", "10.208.0.31"),
        ("31.0.208.10.in-addr.arpa.", "pr-db-1", "postgres"),
    ] {
        for (stack, expected) in [
            ("", for_others),
            ("shop", for_others),
            ("pr", for_own_stack),
        ] {
            table.networks[0].services[1].stack = stack.to_owned();
            check(&table, WEB, name, expected);
        }
    }
}

#[test]
fn without_a_service_address_the_name_means_the_tasks() {
    let mut table = table();
    table.networks[0].services[0].address = None;
    check(&table, WEB, "db.", "10.208.0.31 10.208.0.32");
    let mut with_states = |first, second, expected| {
        let tasks = &mut table.networks[0].services[0].tasks;
        (tasks[0].state, tasks[1].state) = (first, second);
        check(&table, WEB, "db.", expected);
        check(&table, WEB, "tasks.db.", expected);
    };
    with_states(Starting, Ready, "10.208.0.32");
    with_states(Starting, Starting, "10.208.0.31 10.208.0.32");
    with_states(Draining, Placed, "10.208.0.31");
    with_states(Placed, Placed, "");
}

#[test]
fn names_of_addresses() {
    for (address, expected) in [
        ("10.0.208.10", "db.net208"),
        ("32.0.208.10", "tasks.db.net208"),
        ("1.0.208.10", "unknown"),
        ("99.0.208.10", "unknown"),
        ("10.0.209.10", "other.net209"),
        ("1.2.0.192", "elsewhere"),
        ("208.10", "elsewhere"),
    ] {
        check(&table(), WEB, &format!("{address}.in-addr.arpa."), expected);
    }
    check(&table(), DB, "10.0.209.10.in-addr.arpa.", "unknown");
}

#[test]
fn only_internal_networks_keep_containers_from_other_names() {
    let mut table = table();
    table.networks[0].is_internal = true;
    check(&table, DB, "example.com.", "unknown");
    check(&table, DB, "db.", "10.208.0.10");
    check(&table, WEB, "example.com.", "elsewhere");
}

/// All tasks of the first network have identities: `db` has the host names `pg1` and `pg2`.
fn identified(db: [TaskState; 2], web: TaskState) -> Table {
    let mut table = table();
    let services = &mut table.networks[0].services;
    example::identify(
        &mut services[0].tasks[0],
        db[0],
        1,
        &["pg1.lan", "pg1", "aaa"],
    );
    example::identify(&mut services[0].tasks[1], db[1], 2, &["PG2", "bbb"]);
    example::identify(&mut services[1].tasks[0], web, 1, &["web", "ccc"]);
    table
}

#[test]
fn host_names_lead_to_their_tasks_and_back() {
    for state in [Placed, Starting, Ready, Draining] {
        let table = identified([state, Ready], Ready);
        for name in ["pg1.", "pg1.lan.", "aaa.", "pg1.net208."] {
            check(&table, WEB, name, "10.208.0.31");
        }
        check(&table, WEB, "31.0.208.10.in-addr.arpa.", "pg1.lan");
    }
    let table = identified([Ready; 2], Ready);
    check(&table, WEB, "pg2.", "10.208.0.32");
    check(&table, WEB, "32.0.208.10.in-addr.arpa.", "PG2");
    // The service's address wins, so the answer for the task's address is another name.
    check(&table, DB, "web.", "10.208.0.11");
    check(&table, DB, "20.0.208.10.in-addr.arpa.", "ccc");
}

#[test]
fn host_names_stay_in_their_networks() {
    let mut table = identified([Ready; 2], Ready);
    example::identify(
        &mut table.networks[1].services[0].tasks[1],
        Ready,
        1,
        &["pg1", "far"],
    );
    check(&table, DB, "far.", "elsewhere");
    check(&table, WEB, "pg1.", "10.208.0.31");
    check(&table, WEB, "21.0.209.10.in-addr.arpa.", "pg1.net209");
}

#[test]
fn a_host_name_passes_to_the_successor() {
    for (states, expected) in [
        ([Ready, Starting], "10.208.0.31"),
        ([Draining, Placed], "10.208.0.31"),
        ([Draining, Starting], "10.208.0.32"),
    ] {
        let mut table = identified(states, Ready);
        example::identify(
            &mut table.networks[0].services[0].tasks[1],
            states[1],
            1,
            &["pg1"],
        );
        check(&table, WEB, "pg1.", expected);
    }
}

#[test]
fn the_own_service_means_its_tasks_and_first_the_asker() {
    let (own_first, in_turn) = ("10.208.0.31 10.208.0.32", "10.208.0.32 10.208.0.31");
    for state in [Placed, Starting, Draining] {
        check(&identified([state, Ready], Ready), DB, "db.", own_first);
    }
    check(
        &identified([Starting; 2], Ready),
        DB,
        "db-alias.",
        own_first,
    );
    let mut table = identified([Ready; 2], Ready);
    check(&table, DB, "db.", in_turn);
    check(&table, DB, "db.net208.", "10.208.0.10");
    check(&table, WEB, "db.", "10.208.0.10");
    table.networks[0].services[0].tasks[0].listening.clear();
    check(&table, DB, "db.", own_first);
    // The other task is the asker's predecessor.
    example::identify(&mut table.networks[0].services[0].tasks[1], Ready, 1, &[]);
    check(&table, DB, "db.", "10.208.0.31");
}

#[test]
fn peers_find_starting_tasks_and_clients_prefer_ready_ones() {
    let both = "10.208.0.32 10.208.0.31";
    let mut table = identified([Starting, Ready], Ready);
    check(&table, WEB, "tasks.db.", both);
    table.networks[0].services[0].address = None;
    check(&table, WEB, "db.", "10.208.0.32");
    check(&table, DB, "db.net208.", both);
    example::identify(
        &mut table.networks[0].services[1].tasks[0],
        Starting,
        1,
        &[],
    );
    check(&table, WEB, "db.", both);
    // Its node is silent, or it fails its checks.
    let lost = table.networks[0].services[0].tasks[0].identity.as_mut();
    lost.unwrap().awaits_health = false;
    check(&table, WEB, "tasks.db.", "10.208.0.32");
}

/// Puts the whole service `web` into the second network, where its task was one of `other` so far.
fn join_second_network(table: &mut Table) {
    let mut web = table.networks[0].services[1].clone();
    web.address = Some([10, 209, 0, 11].into());
    web.tasks[0].address = table.networks[1].services[0].tasks.remove(0).address;
    table.networks[1].services.push(web);
}

#[test]
fn names_lead_to_the_network_of_the_published_ports_first() {
    let mut table = identified([Ready; 2], Ready);
    join_second_network(&mut table);
    table.networks[1].services[0].aliases = vec!["db".to_owned()];
    let first_is = |table: &Table, own, db| {
        for asker in [WEB, [10, 209, 0, 40]] {
            check(table, asker, "web.", own);
            check(table, asker, "db.", db);
        }
    };
    first_is(&table, "10.208.0.20", "10.208.0.10");
    table.networks[1].name = "back".to_owned();
    first_is(&table, "10.209.0.40", "10.209.0.10");
    table.networks[1].is_internal = true;
    first_is(&table, "10.208.0.20", "10.208.0.10");
}

#[test]
fn the_own_stack_wins_over_a_foreign_one() {
    let mut table = identified([Ready; 2], Ready);
    table.networks[0].services[0].stack = "foreign".to_owned();
    table.networks[0].services[1].stack = "shop".to_owned();
    join_second_network(&mut table);
    let own = &mut table.networks[1].services[0];
    (own.stack, own.aliases) = ("shop".to_owned(), vec!["db".to_owned()]);
    example::identify(&mut own.tasks[0], Ready, 2, &["db-alias"]);
    check(&table, WEB, "db.", "10.209.0.10");
    check(&table, WEB, "tasks.db.", "10.209.0.21");
    check(&table, WEB, "db-alias.", "10.209.0.21");
    check(&table, WEB, "db.net208.", "10.208.0.10");
    check(&table, WEB, "pg1.", "10.208.0.31");
    // A task with earlier defaults keeps the service that it has used so far.
    table.networks[0].services[1].tasks[0].identity = None;
    check(&table, WEB, "db.", "10.208.0.10");
}

#[test]
fn members_reach_their_primary_by_the_service_name_and_each_other_while_none_is_healthy() {
    let mut table = identified([Starting; 2], Ready);
    let db = &mut table.networks[0].services[0];
    db.primary = Some(crate::table::Primary::Vacant);
    db.tasks[1].identity.as_mut().unwrap().awaits_health = false;
    check(&table, DB, "db.", "10.208.0.10");
    check(&table, DB, "db-alias.", "10.208.0.10");
    check(&table, DB, "tasks.db.", "10.208.0.31 10.208.0.32");
    check(&table, DB, "pg2.", "10.208.0.32");
}
