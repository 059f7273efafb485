//! How each kind of fault begins.

use std::time::Duration;

use serde_json::json;
use signpost_chaos::network::shapes::{between, from, isolated, to};
use signpost_raft::disk::Disk as _;
use signpost_raft::disk::simulated::Loss;
use signpost_raft::machine::{NodeId, Term};

use super::kind::FaultKind;
use super::{Course, Faults, Targets};
use crate::workload::CLIENTS_HOST;
use crate::world::net::{HostId, Link};
use crate::world::{Death, World};
use crate::{logs, operator};

impl Faults {
    /// Begins a fault of this kind. Returns what it does while it lasts, and how it ends.
    pub(super) fn begin(
        &mut self,
        kind: FaultKind,
        leader: Option<(Term, NodeId)>,
        targets: &mut Targets,
    ) -> Course {
        let Targets { world, cluster, clients, .. } = targets;
        let mut others = cluster.present();
        let all_links = between(&others, &others);
        self.random.shuffle(&mut others);
        let leader = leader.map_or(others[0], |(_, leader)| leader);
        others.retain(|node| *node != leader);
        let follower = others.first().copied().unwrap_or(leader);
        let all: Vec<NodeId> = [leader].into_iter().chain(others).collect();
        let majority = all[..all.len() / 2 + 1].to_vec();
        let victim = if self.random.percent(50) { leader } else { follower };
        match kind {
            FaultKind::LeaderKilled => self.kill(targets, vec![leader]),
            FaultKind::FollowerKilled | FaultKind::FollowerAway => {
                self.kill(targets, vec![follower])
            }
            FaultKind::MajorityKilled => self.kill(targets, majority),
            FaultKind::PowerCut => {
                self.power_cuts.push(world.now());
                let all = cluster.present();
                all.iter().for_each(|id| cluster.crash(world, *id, Death::PowerCut, Loss::Lost));
                Course::Killed(all)
            }
            FaultKind::RollingRestart => {
                Course::Rolling { left: cluster.present(), stopping: None, next: world.now() }
            }
            FaultKind::Transfer => {
                let (path, body) = ("/v1/cluster/transfer", json!({ "leader": follower }));
                world.spawn(CLIENTS_HOST, operator::post(clients.clone(), leader, path, body));
                Course::Nothing
            }
            FaultKind::LeaderPaused | FaultKind::LeaderPausedShortly => freeze(world, vec![leader]),
            FaultKind::FollowerPaused => freeze(world, vec![follower]),
            FaultKind::MajorityPaused => freeze(world, majority),
            FaultKind::LeaderIsolated | FaultKind::LeaderIsolatedShortly => {
                cut(world, isolated(leader, &all))
            }
            FaultKind::FollowerIsolated => cut(world, isolated(follower, &all)),
            FaultKind::LeaderMute => cut(world, from(leader, &all)),
            FaultKind::LeaderDeaf => cut(world, to(leader, &all)),
            FaultKind::FollowerDeaf => cut(world, to(follower, &all)),
            FaultKind::FollowerRefused => {
                world.net.refuse(leader, follower);
                Course::BadLinks
            }
            FaultKind::Bridge => cut(world, between(&[leader], &[follower])),
            FaultKind::Flapping => {
                Course::Flapping { links: isolated(leader, &all), cut: false, next: world.now() }
            }
            FaultKind::SlowLinks => {
                let most_ms = *self.random.pick(&[50, 150, 300]);
                change(world, all_links, |link| link.latency_us = (10_000, most_ms * 1000))
            }
            FaultKind::LossyLinks => {
                let percent = *self.random.pick(&[2, 5, 20]);
                change(world, all_links, |link| link.loss_percent = percent)
            }
            FaultKind::ClientsCut => {
                let (asking, answering) = ((CLIENTS_HOST, leader), (leader, CLIENTS_HOST));
                cut(world, self.random.pick(&[vec![asking], vec![answering]]).clone())
            }
            FaultKind::SlowDisk => {
                let latency = Duration::from_millis(50)..=Duration::from_millis(400);
                cluster.disk(victim).set_sync_latency(Some(latency));
                Course::BadDisk(victim, Loss::Kept)
            }
            FaultKind::FailingWrite | FaultKind::FailingSync | FaultKind::DiskFull => {
                let (disk, nth) = (cluster.disk(victim), 1 + self.random.below(20));
                logs::excuse(victim);
                match kind {
                    FaultKind::FailingWrite => disk.fail_write(nth),
                    FaultKind::FailingSync => disk.fail_sync(nth),
                    _ => disk.set_capacity_bytes(Some(disk.size_bytes() + 50 * nth)),
                }
                // What a failed sync was to save is lost, so nothing written after it may be kept.
                let lost = kind == FaultKind::FailingSync;
                Course::BadDisk(victim, if lost { Loss::Lost } else { self.loss() })
            }
        }
    }

    /// Picks a kind of loss that keeps what a disk promises: a prefix of what was written survives.
    fn loss(&mut self) -> Loss {
        *self.random.pick(&[Loss::Lost, Loss::Kept, Loss::Prefix])
    }

    fn kill(&mut self, targets: &mut Targets, nodes: Vec<NodeId>) -> Course {
        let death = *self.random.pick(&[Death::Killed, Death::PowerCut]);
        for node in &nodes {
            let loss = self.loss();
            targets.cluster.crash(&mut targets.world, *node, death, loss);
        }
        Course::Killed(nodes)
    }
}

fn freeze(world: &mut World, nodes: Vec<NodeId>) -> Course {
    // A replica that is down at this moment has no process to freeze.
    let nodes: Vec<NodeId> = nodes.into_iter().filter(|node| world.is_alive(*node)).collect();
    nodes.iter().for_each(|node| world.freeze(*node));
    Course::Frozen(nodes)
}

fn change(world: &World, links: Vec<(HostId, HostId)>, how: impl Fn(&mut Link)) -> Course {
    links.into_iter().for_each(|(from, to)| world.net.set_link(from, to, &how));
    Course::BadLinks
}

fn cut(world: &World, links: Vec<(HostId, HostId)>) -> Course {
    change(world, links, |link| link.cut = true)
}
