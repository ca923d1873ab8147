//! One schedule: a period of random faults, then healing and the liveness checks.

use std::fmt::Debug;
use std::time::Duration;

use alluvium_replication::{Acks, Offset, ReplicaConfig};
use fastrand::Rng;
use tempfile::TempDir;

use super::Coverage;
use super::checker::Checker;
use super::controller::Controller;
use super::disk::Disk;
use super::network::{CONTROLLER, Envelope, Message, Network};
use super::node::{Node, Process};
use crate::fixture::{NODES, index};

/// The length of the faulty period, in steps of one simulated millisecond.
const FAULTY_STEPS: u64 = 200;
/// The steps that a healed cluster may take to meet each liveness condition.
const PATIENCE: u64 = 400;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Shutdown,
    Pause,
    Fence,
    BreakLink,
    DelayMetadata,
    Elect,
    Reassign,
    DeleteRecords,
}

pub(super) struct World<D> {
    nodes: Vec<Node<D>>,
    controller: Controller,
    net: Network,
    checker: Checker,
    config: ReplicaConfig,
    is_traced: bool,
    _dirs: Vec<Option<TempDir>>,
}

impl<D: Disk> World<D> {
    pub(super) fn new(seed: u64) -> Self {
        let mut net = Network::new(Rng::with_seed(seed));
        let controller = Controller::new(net.rng.choice([1, 2, 2, 3]).unwrap(), net.chance(15));
        let config = ReplicaConfig::default()
            .min_in_sync_replicas(controller.min_isr)
            .max_lag(Duration::from_millis(net.rng.u64(6..25)));
        let (logs, dirs): (Vec<_>, _) = (0..NODES).map(|_| D::create()).unzip();
        let nodes = (0..).zip(logs).map(|(id, log)| Node::new(id, log, Process::Running)).collect();
        let is_traced = std::env::var_os("SIMULATION_TRACE").is_some();
        Self { nodes, controller, net, checker: Checker::default(), config, is_traced, _dirs: dirs }
    }

    pub(super) fn run(mut self, coverage: &mut Coverage) {
        self.run_with_faults();
        self.check_liveness();
        let totals = [
            ("clean elections", self.controller.clean_elections),
            ("delivered messages", self.net.delivered),
            ("reassignments", self.controller.reassignments),
            ("schedules with an unclean election", self.controller.elected_uncleanly.into()),
        ];
        for (event, count) in self.checker.coverage.into_iter().chain(totals) {
            *coverage.entry(event).or_default() += count;
        }
    }

    fn run_with_faults(&mut self) {
        use Fault::{
            BreakLink, Crash, DelayMetadata, DeleteRecords, Elect, Fence, Pause, Reassign, Shutdown,
        };
        // Each schedule has its own mix, so that some concentrate on a few kinds of fault.
        let mut faults = vec![
            Crash,
            Shutdown,
            Pause,
            Fence,
            BreakLink,
            DelayMetadata,
            Elect,
            Reassign,
            DeleteRecords,
        ];
        faults.retain(|_| self.net.chance(65));
        let (fault_percent, load_percent) = (self.net.rng.u32(4..25), self.net.rng.u32(10..60));
        for _ in 0..FAULTY_STEPS {
            if self.net.chance(fault_percent)
                && let Some(&fault) = self.net.rng.choice(&faults)
            {
                self.inject(fault);
            }
            self.step(load_percent);
        }
    }

    fn inject(&mut self, fault: Fault) {
        let (id, until) = (self.net.rng.i32(0..CONTROLLER), self.net.now + self.net.rng.u64(..50));
        self.trace(&(fault, id));
        let at = index(id);
        match fault {
            Fault::Crash => self.stop(at, Process::Crashed),
            Fault::Shutdown => self.controller.change_broker(id, |it| it.is_shutting_down = true),
            Fault::Pause => self.nodes[at].paused_until = until,
            Fault::Fence => self.controller.change_broker(id, |it| it.is_fenced = true),
            Fault::BreakLink => self.net.broken_until[at][self.net.rng.usize(..=NODES)] = until,
            Fault::DelayMetadata => self.net.broken_until[NODES][at] = until,
            Fault::Elect => self.controller.prefer(id),
            Fault::Reassign => self.controller.reassign(id),
            Fault::DeleteRecords => self.nodes[at].delete_records(&mut self.net, &mut self.checker),
        }
        self.check(at);
    }

    /// Discards everything but a node's log.
    fn stop(&mut self, at: usize, process: Process) {
        let (id, mut log) = (self.nodes[at].id, self.nodes[at].log().clone());
        self.nodes.remove(at);
        if process == Process::Crashed {
            let end = log.log_end_offset();
            log = log.lose_tail(&mut self.net.rng);
            if log.log_end_offset() < end {
                self.checker.count("lost tails");
            }
        }
        self.nodes.insert(at, Node::new(id, log, process));
    }

    fn step(&mut self, load_percent: u32) {
        self.net.now += 1;
        let now = self.net.now;
        for at in 0..NODES {
            if self.net.chance(20) {
                self.update_membership(at);
            }
            self.nodes[at].view.set_time(now);
            if self.nodes[at].process == Process::Running && self.nodes[at].paused_until <= now {
                self.run_node(at, load_percent);
            }
        }
        while let Some(envelope) =
            self.net.receive(|to| self.nodes.get(index(to)).is_some_and(|it| it.paused_until > now))
        {
            self.deliver(&envelope);
        }
        for id in self.controller.electable() {
            let node = &self.nodes[index(id)];
            if node.process != Process::Crashed {
                self.checker.check_electable(node.log());
            }
        }
    }

    /// Takes the next step of a node's life cycle: restart, unfencing or the end of a shutdown.
    fn update_membership(&mut self, at: usize) {
        let (node, broker) = (&mut self.nodes[at], self.controller.brokers[at]);
        if node.process != Process::Running {
            node.broker_epoch = self.controller.register(node.id, node.process == Process::Stopped);
            node.next_image = self.controller.images.len() - 1;
            node.process = Process::Running;
        } else if broker.is_shutting_down {
            self.stop(at, Process::Stopped);
        } else if broker.is_fenced && self.net.is_connected(node.id, CONTROLLER) {
            self.controller.change_broker(node.id, |it| it.is_fenced = false);
        }
        self.checker.allows_loss = self.controller.elected_uncleanly;
    }

    fn run_node(&mut self, at: usize, load_percent: u32) {
        let (node, net, images) = (&mut self.nodes[at], &mut self.net, &self.controller.images);
        if node.next_image < images.len() && net.is_connected(CONTROLLER, node.id) && net.chance(50)
        {
            node.apply(images, net.rng.usize(node.next_image..images.len()), self.config);
        }
        if net.chance(load_percent) {
            node.produce(if net.chance(75) { Acks::All } else { Acks::Leader }, net);
        }
        node.poll(net);
        self.check(at);
    }

    fn deliver(&mut self, envelope: &Envelope) {
        self.trace(envelope);
        let at = index(envelope.to);
        if let Message::AlterPartition(number, sent) = &envelope.message {
            if let Some(response) = self.controller.alter_partition(envelope.from, *number, sent) {
                self.net.send(envelope.reply(Message::Altered(*number, sent.clone(), response)));
            }
        } else if self.nodes[at].process == Process::Running {
            self.nodes[at].receive(envelope, &mut self.net, &mut self.checker);
            self.check(at);
        }
    }

    fn check(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        self.checker.allows_loss = self.controller.elected_uncleanly;
        self.checker.observe(node.log());
        node.acknowledge(&mut self.checker);
        let leader = node.partition.leader(Some(self.controller.state.leader_epoch));
        if leader.is_ok_and(|leader| leader.check_latest_offset().is_ok()) {
            self.checker.check_latest_offset(node.log().high_watermark());
        }
    }

    /// Checks that a healed cluster converges, and then commits despite a stalled follower.
    fn check_liveness(&mut self) {
        self.net.fault_percent = 0;
        self.wait_for("the replicas did not converge", Self::is_converged);
        let state = self.controller.state.clone();
        let leader = index(state.leader.unwrap());
        let follower = state.isr.iter().map(|id| index(*id)).find(|at| *at != leader).unwrap();
        if self.controller.min_isr < state.isr.len() {
            self.nodes[follower].paused_until = u64::MAX;
        }
        assert!(self.nodes[leader].produce(Acks::All, &mut self.net), "an append was rejected");
        let end = self.nodes[leader].log().log_end_offset();
        self.wait_for("an append was not committed", |world| {
            let node = &world.nodes[leader];
            node.waiting.is_empty() && node.log().high_watermark() == end
        });
        self.nodes[follower].paused_until = 0;
        self.wait_for("a follower did not rejoin", Self::is_converged);
        for id in state.replicas {
            self.checker.check_converged(self.nodes[index(id)].log(), self.nodes[leader].log());
        }
    }

    fn wait_for(&mut self, failure: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = self.net.now + PATIENCE;
        while !condition(self) {
            assert!(self.net.now < deadline, "{failure}");
            self.step(0);
        }
    }

    fn is_converged(&self) -> bool {
        let state = &self.controller.state;
        let Some(node) = state.leader.map(|id| &self.nodes[index(id)]) else { return false };
        let is_current = |id: &i32| {
            let (replica, end) = (&self.nodes[index(*id)], node.log().log_end_offset());
            state.isr.contains(id)
                && replica.next_image == self.controller.images.len()
                && replica.log().log_end_offset() == end
                && replica.log().high_watermark() == end
        };
        state.replicas.iter().all(is_current)
            && !state.is_recovering
            && node
                .partition
                .leader(None)
                .is_ok_and(|it| it.low_watermark() == node.log().log_start_offset())
    }

    #[expect(clippy::print_stdout, reason = "the trace of a failing seed")]
    fn trace(&self, event: &dyn Debug) {
        if self.is_traced {
            let offsets = |log: &D| {
                [log.log_start_offset(), log.high_watermark(), log.log_end_offset()]
                    .map(Offset::get)
            };
            let logs: Vec<_> = self.nodes.iter().map(|node| offsets(node.log())).collect();
            let state = &self.controller.state;
            println!("{} {logs:?} {:?} {:?} {event:?}", self.net.now, state.leader, state.isr);
        }
    }
}
