//! Which target gets a new connection.

use std::thread;

use swarmlet_kernel_path::{Carriage, Obstacle};

use crate::network::{A2, A3, B1, B2, HOST1};
use crate::sockets::{shares, sum, wait_for};
use crate::world::{STACK, WAYS, Way, in_world, plan, published};

#[test]
fn concurrent_clients_get_exactly_the_weights() {
    in_world(|world| {
        world.serve(WAYS.map(|way| way.weighted(&[A2, B1, B2, A3], &[0, 1, 0, 2, 0, 1])));
        for way in WAYS {
            let tally = thread::scope(|scope| {
                let clients = [(); 6].map(|()| scope.spawn(|| way.tally(100)));
                sum(clients.map(|client| client.join().unwrap()))
            });
            assert_eq!(tally, shares(&[(A2, 300), (B1, 200), (B2, 100)]), "{way:?}");
        }
    });
}

#[test]
fn the_round_continues_across_unrelated_plans() {
    in_world(|world| {
        let targets = [A2, B1, B2];
        world.serve_both(&targets);
        let tallies = (0..9).map(|step| {
            let mut fronts = vec![Way::Published.front(&targets)];
            fronts.insert(0, published(HOST1, 1000 + step, &[A3]));
            fronts.extend((step % 2 == 0).then(|| Way::Service.front(&[B1])));
            world.host1.apply(plan(HOST1, fronts));
            Way::Published.tally(1)
        });
        assert_eq!(sum(tallies), shares(&[(A2, 3), (B1, 3), (B2, 3)]));
    });
}

#[test]
fn a_front_without_turns_is_left_to_the_stack() {
    in_world(|world| {
        world.serve_both(&[A2]);
        let fronts = WAYS.map(|way| way.weighted(&[A2], &[]));
        world.host1.apply(plan(HOST1, fronts));
        let expected = Carriage::Stack(Obstacle::NoTurns);
        assert_eq!(world.host1.carriages(), [expected.clone(), expected]);
        for way in WAYS {
            assert_eq!(way.connect().server, STACK);
        }
    });
}

#[test]
fn a_reused_client_port_takes_a_new_turn() {
    in_world(|world| {
        world.serve_both(&[A2, B1]);
        for way in WAYS {
            let client = way.client();
            let tallies = (0..6).map(|_| {
                let connection = client.connect_from(client.port(5000), way.address());
                let server = connection.server.clone();
                connection.reset();
                [(server, 1)].into()
            });
            assert_eq!(sum(tallies), shares(&[(A2, 3), (B1, 3)]), "{way:?}");
        }
    });
}

#[test]
fn changes_of_the_turns_under_load_lose_no_connection() {
    in_world(|world| {
        world.serve_both(&[A2]);
        for way in WAYS {
            let tally = way.client().under_load(way.address(), || {
                for target in [B1, A3, B2, A2].repeat(3) {
                    let fronts = WAYS.map(|way| way.front(&[target]));
                    world.host1.apply(plan(HOST1, fronts));
                    let before = world.host1.target(way, target).connected;
                    wait_for(true, || world.host1.target(way, target).connected > before);
                }
            });
            let servers = [A2, A3, B1, B2].map(|server| server.name);
            assert!(tally.keys().eq(servers), "{way:?}: {tally:?}");
        }
    });
}
