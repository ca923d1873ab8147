//! The sender's CPU time by slice size: `SocketSender`, `sendfile` alone, and copying alone.
//!
//! The file exceeds the CPU's caches and is written in batches. The client copies what it reads.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use alluvium_zerocopy_net::{FileSlice, Response, SocketSender};
use anyhow::Result;
use xtask::workspace;

use super::bare::{Slice, Writer};
use super::protocol::PARTITION_HEAD;
use super::workload::{MIB, ONE, Topic};
use crate::Run;
use crate::contest::{Contest, Turn};
use crate::pair::{Bench, Outcome, Quartiles};
use crate::serve::processor_seconds;

pub(crate) const BENCHES: &[(&str, Run)] = &[
    ("serve-slices-1KiB", measure::<1>),
    ("serve-slices-4KiB", measure::<4>),
    ("serve-slices-16KiB", measure::<16>),
    ("serve-slices-32KiB", measure::<32>),
    ("serve-slices-64KiB", measure::<64>),
    ("serve-slices-256KiB", measure::<256>),
    ("serve-slices-1MiB", measure::<1024>),
];

/// The slices of one response.
const SLICES: u32 = 200;

fn measure<const KIB: u32>(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let mut file = tempfile::tempfile_in(workspace::scratch())?;
    Topic { batches: 32_000, ..ONE }.fill(bench, |batch| Ok(file.write_all(batch)?))?;
    bench.settle();
    let (starts, file) = (u32::try_from(file.metadata()?.len())? - (KIB << 10), Arc::new(file));
    let (socket, responses, mut position) = (drained_socket()?, bench.size(128 / KIB).max(1), 0);
    let mut cost = |send: &mut dyn FnMut(&[Slice<'_>]) -> Result<()>| {
        let before = processor_seconds();
        for _ in 0..responses {
            let next = |_| {
                // A prime stride keeps the slices apart and unaligned.
                position = (position + 2_500_009) % starts;
                ([0; PARTITION_HEAD], &*file, position, KIB << 10)
            };
            send(&(0..SLICES).map(next).collect::<Vec<_>>())?;
        }
        Ok((processor_seconds() - before) * 1e6 / f64::from(responses * SLICES))
    };
    let (mut sender, mut copy_costs) = (SocketSender::new(), Vec::new());
    let (mut zero_copy, mut copying) = (Writer::new(0), Writer::new(u32::MAX));
    let outcome = Contest::cost(bench, name, "us").run(|turn| {
        if turn == Turn::Baseline {
            return cost(&mut |slices| zero_copy.respond(&socket, &[], slices));
        }
        copy_costs.push(cost(&mut |slices| copying.respond(&socket, &[], slices))?);
        cost(&mut |slices| {
            let mut response = Response::new();
            for &(head, _, position, len) in slices {
                response.push_bytes(head);
                response.push_slice(FileSlice::new(Arc::clone(&file), position.into(), len.into()));
            }
            Ok(sender.send(&socket, &mut response)?)
        })
    })?;
    Ok(outcome
        .count(("copy_us", "us if copied"), Quartiles::of(copy_costs).median)
        .count(("slice_kib", "KiB"), KIB.into()))
}

/// Returns a socket whose peer reads until it is closed.
fn drained_socket() -> Result<TcpStream> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (mut client, mut buffer) = (TcpStream::connect(listener.local_addr()?)?, vec![0; MIB]);
    thread::spawn(move || while client.read(&mut buffer).is_ok_and(|count| count > 0) {});
    let socket = listener.accept()?.0;
    socket.set_nodelay(true)?;
    Ok(socket)
}
