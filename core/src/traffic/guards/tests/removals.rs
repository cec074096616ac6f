//! Removals of single services from a stack whose routes share guards.

use super::*;
use crate::removal::{ReliantRoutes, RemainingGuards, request};

/// `web` and `admin` rely on each other's guards, and `api` on both.
fn stack() -> World {
    let mut world = World::new(1);
    put_secret(&mut world, 1, "ann:one");
    let routes = [
        ("web", ALLOWED),
        ("api", "a.test/api"),
        ("admin", "a.test/admin basic-auth=users"),
    ];
    for ((name, route), number) in routes.into_iter().zip(1..) {
        let mut spec = site(name, &[route]);
        spec.labels
            .insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        world.create(number, spec);
        world.scale(number, 0);
    }
    world
}

fn remove(world: &mut World, number: u8, routes: ReliantRoutes) -> Result<(), String> {
    let service = world.state.service(&service_id(number)).unwrap();
    world.ok(request(&world.state, service, routes)?);
    world.settle();
    Ok(())
}

fn guards_in_table(world: &World) -> usize {
    let listeners = endpoints::derive(&world.state).listeners;
    listeners
        .iter()
        .filter(|listener| listener.options.is_guarded())
        .count()
}

#[test]
fn a_stack_is_removed_in_any_order_and_keeps_its_guards_to_the_end() {
    for order in [
        [1, 2, 3],
        [1, 3, 2],
        [2, 1, 3],
        [2, 3, 1],
        [3, 1, 2],
        [3, 2, 1],
    ] {
        let mut world = stack();
        for number in order {
            assert_eq!(guards_in_table(&world), 2, "{order:?} {number}");
            remove(&mut world, number, ReliantRoutes::KeepGuardInStack).unwrap();
        }
        assert_eq!(world.state.services().count(), 0, "{order:?}");
    }
}

#[test]
fn a_single_removal_needs_consent() {
    let mut world = stack();
    let refusal = remove(&mut world, 1, ReliantRoutes::Refuse).unwrap_err();
    assert!(refusal.contains("would become public"), "{refusal}");
    remove(&mut world, 1, ReliantRoutes::Open).unwrap();
    assert_eq!(guards_in_table(&world), 1);
}

#[test]
fn a_remaining_guard_is_reported_until_its_route_is_published_again() {
    let mut world = stack();
    let finding = |world: &World| {
        RemainingGuards::of(&world.state).relied_on_by(world.state.service_named("api").unwrap())
    };
    remove(&mut world, 1, ReliantRoutes::KeepGuardInStack).unwrap();
    assert!(finding(&world).unwrap().contains("removed service web"));
    assert!(lost(&world.state, &site("web", &["a.test/"])).is_some());
    world.create(4, site("web", &[ALLOWED]));
    world.settle();
    assert_eq!((finding(&world), guards_in_table(&world)), (None, 2));
    assert_eq!(world.state.service(&service_id(1)), None);
}

#[test]
fn a_remaining_guard_returns_from_a_backup_with_the_routes_that_rely_on_it() {
    let mut world = stack();
    remove(&mut world, 1, ReliantRoutes::KeepGuardInStack).unwrap();
    let backup = world.state.clone();
    for number in [2, 3] {
        remove(&mut world, number, ReliantRoutes::KeepGuardInStack).unwrap();
    }
    for has_changes in [true, false] {
        let random = &mut crate::random::Random::new(1);
        let plan =
            crate::restore::plan(&world.state, &backup, &Default::default(), random).unwrap();
        assert_eq!(!plan.commands.is_empty(), has_changes, "{:?}", plan.changes);
        for command in plan.commands {
            world.ok(command);
        }
        world.settle();
        assert_eq!(guards_in_table(&world), 2);
        assert_eq!(world.state.tasks_of(&service_id(1)).count(), 0);
    }
}
