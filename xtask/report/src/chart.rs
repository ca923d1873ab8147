//! Horizontal bar charts of speed ratios, and line charts of time against log or slice size.

use std::path::Path;

use anyhow::Result;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};
use serde_json::Value;

use crate::{figure, number};

const FASTER: RGBColor = RGBColor(0x2b, 0x7b, 0xba);
const SLOWER: RGBColor = RGBColor(0xe0, 0x8a, 0x2e);

/// A chart with one bar per table row, and a line at the baseline's speed.
pub(crate) struct Chart<'a> {
    title: String,
    file: String,
    bars: Vec<(String, &'a Value)>,
}

impl<'a> Chart<'a> {
    /// Creates an empty chart from a Markdown image, whose alternative text is the title.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let (title, file) = line.strip_prefix("![")?.strip_suffix(')')?.split_once("](")?;
        Some(Self { title: title.to_owned(), file: file.to_owned(), bars: Vec::new() })
    }

    /// Adds a bar, unless the benchmark failed.
    pub(crate) fn add(&mut self, label: &str, row: &'a Value) {
        if row["speed"].is_number() {
            self.bars.push((label.replace('`', ""), row));
        }
    }

    /// Writes the SVG file. Rows that state a size are drawn as lines.
    pub(crate) fn draw(&self, docs: &Path) -> Result<()> {
        let has = |count: &str| self.bars.iter().any(|bar| bar.1["counts"][count].is_number());
        match (has("log_mib"), has("slice_kib")) {
            (true, _) => self.draw_lines(docs),
            (_, true) => self.draw_slices(docs),
            _ => self.draw_bars(docs),
        }
    }

    /// Draws each way of sending on logarithmic axes.
    fn draw_slices(&self, docs: &Path) -> Result<()> {
        let points = |key: &str| -> Vec<_> {
            let point = |row: &Value| {
                Some((number(&row["counts"]["slice_kib"]), row.pointer(key)?.as_f64()?))
            };
            self.bars.iter().filter_map(|bar| point(bar.1)).collect()
        };
        let lines = [
            ("Always copying", SLOWER, points("/counts/copy_us")),
            ("Always sendfile", RGBColor(0x77, 0x77, 0x77), points("/twin")),
            ("SocketSender", FASTER, points("/ours")),
        ];
        let sizes: Vec<_> = lines[0].2.iter().map(|it| it.0).collect();
        let all = lines.iter().flat_map(|line| &line.2);
        let (right, top) = all.fold((0.0, 0.0), |max, it| (it.0.max(max.0), it.1.max(max.1)));
        let path = docs.join(&self.file);
        let root = SVGBackend::new(&path, (780, 420)).into_drawing_area();
        root.fill(&WHITE)?;
        let x_axis = (0.8..right * 1.3).log_scale().with_key_points(sizes);
        let mut chart = ChartBuilder::on(&root)
            .caption(&self.title, ("sans-serif", 21))
            .margin(14)
            .x_label_area_size(48)
            .y_label_area_size(70)
            .build_cartesian_2d(x_axis, (1.0..top * 1.6).log_scale())?;
        let (font, whole) = (TextStyle::from(("sans-serif", 16)), |it: &f64| format!("{it:.0}"));
        let mut mesh = chart.configure_mesh();
        mesh.disable_mesh().label_style(font.clone());
        mesh.x_label_formatter(&whole).y_label_formatter(&whole);
        mesh.x_desc("Slice size (KiB)").y_desc("CPU time per slice (µs)").draw()?;
        for ((name, color, points), row) in lines.into_iter().zip(0..) {
            chart.draw_series(points.iter().map(|it| Circle::new(*it, 4, color.filled())))?;
            chart.plotting_area().draw(&PathElement::new(points, color.stroke_width(2)))?;
            root.draw_text(name, &font.color(&color), (110, 60 + 22 * row))?;
        }
        Ok(root.present()?)
    }

    fn draw_lines(&self, docs: &Path) -> Result<()> {
        let points = |key: &str| -> Vec<_> {
            let point = |row: &Value| (number(&row["counts"]["log_mib"]), number(&row[key]));
            self.bars.iter().map(|bar| point(bar.1)).collect()
        };
        let lines = [("Kafka", SLOWER, points("twin")), ("Alluvium", FASTER, points("ours"))];
        let all = lines.iter().flat_map(|line| &line.2);
        let (right, top) = all.fold((0.0, 0.0), |max, it| (it.0.max(max.0), it.1.max(max.1)));
        let path = docs.join(&self.file);
        let root = SVGBackend::new(&path, (780, 380)).into_drawing_area();
        root.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&root)
            .caption(&self.title, ("sans-serif", 21))
            .margin(14)
            .x_label_area_size(48)
            .y_label_area_size(70)
            .build_cartesian_2d(0.0..right * 1.15, 0.0..top * 1.15)?;
        let (font, whole) = (TextStyle::from(("sans-serif", 16)), |it: &f64| format!("{it:.0}"));
        let mut mesh = chart.configure_mesh();
        mesh.disable_mesh().label_style(font.clone()).x_labels(7).y_labels(7);
        mesh.x_label_formatter(&whole).y_label_formatter(&whole);
        mesh.x_desc("Log size (MiB)").y_desc("Time (ms)").draw()?;
        for (name, color, points) in lines {
            chart.plotting_area().draw(&PathElement::new(points.clone(), color.stroke_width(3)))?;
            let style = font.color(&color);
            let above = style.pos(Pos::new(HPos::Center, VPos::Bottom));
            for point in &points {
                let (x, y) = chart.backend_coord(point);
                root.draw(&Circle::new((x, y), 4, color.filled()))?;
                root.draw_text(&format!("{} ms", figure(point.1)), &above, (x - 8, y - 8))?;
            }
            if let Some((x, y)) = points.last().map(|it| chart.backend_coord(it)) {
                root.draw_text(name, &style, (x + 28, y - 16))?;
            }
        }
        Ok(root.present()?)
    }

    fn draw_bars(&self, docs: &Path) -> Result<()> {
        let (path, count) = (docs.join(&self.file), u32::try_from(self.bars.len())?);
        let root = SVGBackend::new(&path, (780, 90 + 24 * count)).into_drawing_area();
        root.fill(&WHITE)?;
        let max = self.bars.iter().map(|bar| number(&bar.1["speed"])).fold(1.0, f64::max);
        let top = f64::from(count);
        let mut chart = ChartBuilder::on(&root)
            .caption(&self.title, ("sans-serif", 21))
            .margin(14)
            .x_label_area_size(24)
            .y_label_area_size(270)
            .build_cartesian_2d(0.0..max * 1.15, 0.0..top)?;
        let font = TextStyle::from(("sans-serif", 16));
        chart.configure_mesh().disable_mesh().disable_y_axis().label_style(font.clone()).draw()?;
        let area = chart.plotting_area();
        area.draw(&PathElement::new([(1.0, 0.0), (1.0, top)], BLACK.mix(0.5)))?;
        for ((label, row), index) in self.bars.iter().zip(0..) {
            let (speed, y) = (number(&row["speed"]), top - 0.5 - f64::from(index));
            let color = if speed < 1.0 { SLOWER } else { FASTER };
            area.draw(&Rectangle::new([(0.0, y - 0.34), (speed, y + 0.34)], color.filled()))?;
            let write = |text: &str, x: f64, gap: i32, anchor| {
                let (x, y) = chart.backend_coord(&(x, y));
                root.draw_text(text, &font.pos(Pos::new(anchor, VPos::Center)), (x + gap, y))
            };
            write(label, 0.0, -8, HPos::Right)?;
            write(&format!("{}×", figure(speed)), speed.max(1.0), 6, HPos::Left)?;
        }
        Ok(root.present()?)
    }
}
