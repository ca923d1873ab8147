//! A tokio server that uses only `Log` and `SocketSender`, compared with bare system calls.

use std::os::unix::fs::FileExt;
use std::sync::Arc;

use alluvium_log_manager::{Isolation, Log};
use alluvium_record_format::Offset;
use alluvium_segment::page_cache;
use alluvium_zerocopy_net::{ReadAhead, Response, SocketSender};
use anyhow::Result;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::bare::Bare;
use super::protocol::{self, MAX_RESPONSE_BYTES};
use super::workload::{MIB, SMALL, Server, TWELVE, Topic, Workload, cached_part};
use crate::Run;
use crate::contest::{Contest, Turn};
use crate::log_dir::{LogDir, append_all};
use crate::pair::{Bench, Outcome, Quartiles};
use crate::units::float;

pub(crate) const BENCHES: &[(&str, Run)] = &[
    ("serve-logs-cold", |bench, name| Ok(compare(bench, name, COLD)?.target(0.9))),
    ("serve-logs-wide", |bench, name| compare(bench, name, Workload::cached(SMALL, 1, 1024))),
];

pub(crate) const VARIANTS: &[(&str, Run)] = &[("serve-drop-behind", drop_behind)];

const COLD: Workload = Workload::cold(Topic { batches: 2_500, ..TWELVE }, 1, MIB);

fn compare(bench: &Bench, name: &'static str, workload: Workload) -> Result<Outcome> {
    let logs = Logs::write(bench, name, &workload.topic)?;
    let (mut ours, mut bare) = (logs.serve(false)?, Bare::open(&workload.topic, logs.dir.path())?);
    let outcome = Contest::rate(bench, name, 1.0, "MiB/s").rounds(1, 7).run(|turn| {
        workload.prepare(&ours)?;
        if turn == Turn::Ours { workload.run(&mut ours) } else { bare.run(&workload) }
    })?;
    let outcome = workload.with_cpu(outcome, workload.take_cpu(&mut ours), None);
    Ok(outcome.count(("bare_cpu", "for bare calls"), workload.take_cpu(&mut bare.server)))
}

/// Compares with the default. Another reader has cached a part in the middle of each log.
fn drop_behind(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let logs = Logs::write(bench, name, &COLD.topic)?;
    let (mut dropping, mut default) = (logs.serve(true)?, logs.serve(false)?);
    let files = COLD.topic.files(logs.dir.path())?;
    let (len, mut left, mut lost) = (files[0].metadata()?.len(), 0.0_f64, Vec::new());
    let mut buffer = vec![0; usize::try_from(len / 16)?];
    let outcome = Contest::rate(bench, name, 1.0, "MiB/s").rounds(1, 7).run(|turn| {
        COLD.prepare(&default)?;
        files.iter().try_for_each(|it| it.read_exact_at(&mut buffer, len / 2))?;
        if turn != Turn::Ours {
            return COLD.run(&mut default);
        }
        let (before, cost) = (cached_part(&files)?, COLD.run(&mut dropping)?);
        logs.wait_for_disconnects()?;
        left = left.max(cached_part(&files)? - before);
        let evicted = files.iter().map(|file| {
            let found = page_cache::residency(file, len / 2..len / 2 + len / 16)?;
            Ok(float(found.page_count - found.resident_count()))
        });
        lost.push(evicted.sum::<Result<_>>()?);
        Ok(cost)
    })?;
    Ok(COLD
        .with_cpu(outcome, COLD.take_cpu(&mut dropping), None)
        .count(("default_cpu", "by default"), COLD.take_cpu(&mut default))
        .count(("left_percent", "% of the log left cached"), left * 100.0)
        .count(("lost_pages", "earlier pages lost in all rounds"), lost.iter().sum())
        // The kernel can also reclaim an idle page.
        .at_most(("lost_median", "in the median round"), Quartiles::of(lost).median, 0.0))
}

/// The partitions of a topic. The fields are dropped in this order.
struct Logs {
    runtime: Runtime,
    /// Each connection holds a reference.
    partitions: Arc<[Log]>,
    dir: LogDir,
}

impl Logs {
    fn write(bench: &Bench, name: &str, topic: &Topic) -> Result<Self> {
        let dir = LogDir::new(name)?;
        let open = |it| dir.log(&topic.dir_name(it), dir.options().recovery_budget_bytes(None));
        let partitions: Arc<[Log]> = (0..topic.partitions).map(open).collect::<Result<_>>()?;
        topic.fill(bench, |batch| {
            partitions.iter().try_for_each(|log| append_all(log, &mut [batch.to_vec()]))
        })?;
        bench.settle();
        Ok(Self { runtime: Runtime::new()?, partitions, dir })
    }

    fn serve(&self, drops_behind: bool) -> Result<Server> {
        let listener = self.runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let (address, logs) = (listener.local_addr()?, Arc::downgrade(&self.partitions));
        self.runtime.spawn(async move {
            while let (Ok((socket, _)), Some(logs)) = (listener.accept().await, logs.upgrade()) {
                // The client reports a failure.
                tokio::spawn(serve(logs, socket, drops_behind));
            }
        });
        Ok(Server::new(address.to_string(), self.dir.path(), None))
    }

    fn wait_for_disconnects(&self) -> Result<()> {
        let is_idle = || Ok(Arc::strong_count(&self.partitions) == 1);
        xtask_rig::wait::until(xtask_rig::wait::TIMEOUT, "the end of the connections", is_idle)
    }
}

/// Answers fetches until the client disconnects.
async fn serve(logs: Arc<[Log]>, mut socket: TcpStream, drops_behind: bool) -> Result<()> {
    socket.set_nodelay(true)?;
    let (mut sender, mut frame, mut readers) = (SocketSender::new(), Vec::new(), Vec::new());
    if drops_behind {
        readers.resize_with(logs.len(), || ReadAhead::new().dropping_behind());
    }
    while let Ok(size) = socket.read_u32().await {
        frame.resize(size as usize, 0);
        socket.read_exact(&mut frame).await?;
        sender.send_async(&socket, &mut respond(&logs, &frame, &mut readers)?).await?;
    }
    Ok(())
}

fn respond(logs: &[Log], frame: &[u8], readers: &mut [ReadAhead]) -> Result<Response> {
    let ((mut head, wanted), mut bytes) = (protocol::decode(frame)?, 0);
    let mut results = Vec::with_capacity(wanted.len());
    for it in &wanted {
        let (log, limit) = (&logs[it.partition as usize], MAX_RESPONSE_BYTES - bytes);
        let fetched =
            log.read(Offset::new(it.offset), it.max_bytes.min(limit), Isolation::LogEnd, false)?;
        bytes += fetched.len();
        results.push(fetched);
    }
    protocol::set_size(&mut head, wanted.len(), bytes)?;
    let mut response = Response::new().bytes(head);
    for (it, fetched) in wanted.iter().zip(results) {
        response.push_bytes(it.head(fetched.len()));
        let Some(slice) = fetched.slice.map(Into::into) else { continue };
        if let Some(reader) = readers.get_mut(it.partition as usize) {
            reader.note(&slice);
        }
        response.push_slice(slice);
    }
    Ok(response)
}
