//! A bar chart of speed ratios, and a line chart of CPU time against slice size.

use anyhow::Result;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};
use serde_json::Value;

use crate::figure;
use crate::run::number;

const FASTER: RGBColor = RGBColor(0x2b, 0x7b, 0xba);
const SLOWER: RGBColor = RGBColor(0xe0, 0x8a, 0x2e);

/// A chart of the rows of one table. Its white background keeps it legible on a dark page.
pub(crate) struct Chart<'a> {
    title: String,
    /// The path, relative to the page's directory.
    pub(crate) file: String,
    bars: Vec<(String, &'a Value)>,
}

impl<'a> Chart<'a> {
    /// Creates an empty chart from a Markdown image, whose alternative text is the title.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let (title, file) = line.strip_prefix("![")?.strip_suffix(')')?.split_once("](")?;
        let chart = Self { title: title.to_owned(), file: file.to_owned(), bars: Vec::new() };
        file.contains("benchmarks/").then_some(chart)
    }

    pub(crate) fn add(&mut self, label: &str, row: &'a Value) {
        self.bars.push((label.replace(['`', '*'], ""), row));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bars.is_empty()
    }

    /// Returns the SVG text. Rows that state a slice size are drawn as lines.
    pub(crate) fn draw(&self) -> Result<String> {
        let mut svg = String::new();
        if self.bars.iter().any(|bar| bar.1["counts"]["slice_kib"].is_number()) {
            self.draw_slices(&mut svg)?;
        } else {
            self.draw_bars(&mut svg)?;
        }
        Ok(svg)
    }

    /// Draws each way of sending on logarithmic axes.
    fn draw_slices(&self, svg: &mut String) -> Result<()> {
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
        let root = SVGBackend::with_string(svg, (780, 420)).into_drawing_area();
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

    /// Draws each bar from the baseline's speed, on a logarithmic axis so that none is flattened.
    fn draw_bars(&self, svg: &mut String) -> Result<()> {
        let count = u32::try_from(self.bars.len())?;
        let root = SVGBackend::with_string(svg, (860, 90 + 26 * count)).into_drawing_area();
        root.fill(&WHITE)?;
        let speeds = self.bars.iter().map(|bar| number(&bar.1["speed"]));
        let (min, max) = speeds.fold((1.0, 1.0), |all, it| (it.min(all.0), it.max(all.1)));
        let (range, top) = (min / 1.2..max * 2.2, f64::from(count));
        let ticks = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0];
        let ticks = ticks.into_iter().filter(|it| range.contains(it)).collect();
        let mut chart = ChartBuilder::on(&root)
            .caption(&self.title, ("sans-serif", 21))
            .margin(14)
            .x_label_area_size(24)
            .y_label_area_size(380)
            .build_cartesian_2d(range.clone().log_scale().with_key_points(ticks), 0.0..top)?;
        let (font, times) = (TextStyle::from(("sans-serif", 16)), |it: &f64| format!("{it}×"));
        let mut mesh = chart.configure_mesh();
        mesh.disable_mesh().disable_y_axis().label_style(font.clone());
        mesh.x_label_formatter(&times).draw()?;
        let area = chart.plotting_area();
        area.draw(&PathElement::new([(1.0, 0.0), (1.0, top)], BLACK.mix(0.5)))?;
        for ((label, row), index) in self.bars.iter().zip(0..) {
            let (speed, y) = (number(&row["speed"]), top - 0.5 - f64::from(index));
            let color = if speed < 1.0 { SLOWER } else { FASTER };
            area.draw(&Rectangle::new([(1.0, y - 0.34), (speed, y + 0.34)], color.filled()))?;
            let write = |text: &str, x: f64, gap: i32, anchor| {
                let (x, y) = chart.backend_coord(&(x, y));
                root.draw_text(text, &font.pos(Pos::new(anchor, VPos::Center)), (x + gap, y))
            };
            write(label, range.start, -8, HPos::Right)?;
            write(&format!("{}×", figure(speed)), speed.max(1.0), 6, HPos::Left)?;
        }
        Ok(root.present()?)
    }
}
