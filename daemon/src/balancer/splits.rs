//! Converts the shares of releases for the balancer, and its counts for the managers.

use swarmlet_core::endpoints::Split;
use swarmlet_core::model::{Answers, ReleaseCounts, Served, ServiceId, TaskId, Version};
use swarmlet_core::release::{Cohort, Counted};
use swarmlet_lb::status::Summary;
use swarmlet_lb::table::{self, GroupCounts};

pub(super) fn split(split: &Split) -> table::Split {
    let ids = |tasks: &[TaskId]| tasks.iter().map(ToString::to_string).collect::<Vec<_>>();
    table::Split {
        id: split.service.to_string(),
        round: split.round.0,
        percent: split.percent,
        is_timed: split.is_timed,
        new: ids(&split.new),
        old: ids(&split.old),
    }
}

/// The sums over all running balancers, for each round.
pub(super) fn counted(generations: &[Summary]) -> Vec<Counted> {
    let mut all: Vec<Counted> = Vec::new();
    for one in generations.iter().flat_map(|summary| &summary.splits) {
        let Ok(service) = ServiceId::parse(&one.id) else {
            continue;
        };
        let round = Version(one.round);
        let counts = ReleaseCounts {
            new: served(&one.new),
            old: served(&one.old),
        };
        let is_same = |known: &Counted| known.service == service && known.round == round;
        match all.iter().position(is_same) {
            Some(position) => {
                all[position].counts.add(&counts);
                all[position].cohorts.extend(cohorts(one));
            }
            None => all.push(Counted {
                service,
                round,
                counts,
                cohorts: cohorts(one).collect(),
            }),
        }
    }
    all
}

fn cohorts(split: &table::SplitCounts) -> impl Iterator<Item = Cohort> {
    let cohort = |number: u8, new, old| Cohort {
        number: number.into(),
        counts: ReleaseCounts { new, old },
    };
    let (new, old) = (split.new.cohorts.iter(), split.old.cohorts.iter());
    let new = new.map(move |(number, it)| cohort(*number, served(it), Served::default()));
    new.chain(old.map(move |(number, it)| cohort(*number, Served::default(), served(it))))
}

fn served(counts: &GroupCounts) -> Served {
    Served {
        requests: counts.requests,
        errors: counts.errors,
        timed: counts.timed,
        slower: counts.slower.clone(),
        answers: counts.answers.map(|answers| Answers {
            good: answers.good,
            rejected: answers.rejected,
            abandoned: answers.abandoned,
            waiting: answers.waiting,
            pending: answers.pending,
            held: answers.held,
            span_ms: 0,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balancers_and_managers_have_the_same_bounds() {
        let bounds: Vec<u64> = (0..Served::BOUNDS).map(Served::bound_ms).collect();
        assert_eq!(bounds, GroupCounts::BOUNDS_MS);
    }

    #[test]
    fn a_replaced_balancer_adds_its_counts_to_their_round() {
        let summary = |round, requests| Summary {
            splits: vec![table::SplitCounts {
                id: ServiceId::from_random(1).to_string(),
                round,
                new: GroupCounts {
                    requests,
                    ..GroupCounts::default()
                },
                old: GroupCounts::default(),
            }],
            ..Summary::default()
        };
        let all = counted(&[summary(7, 1), summary(7, 20), summary(5, 300)]);
        let sums = all.iter().map(|one| (one.round.0, one.counts.new.requests));
        assert_eq!(sums.collect::<Vec<_>>(), [(7, 21), (5, 300)]);
    }
}
