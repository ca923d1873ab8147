//! A line chart of CPU time against slice size.

use anyhow::{Result, ensure};
use plotters::prelude::*;
use serde_json::Value;

use crate::run::number;

const BLUE_LINE: RGBColor = RGBColor(0x2b, 0x7b, 0xba);
const ORANGE_LINE: RGBColor = RGBColor(0xe0, 0x8a, 0x2e);

/// A chart of the rows of one table. Its white background keeps it legible on a dark page.
pub(crate) struct Chart<'a> {
    title: String,
    /// The path, relative to the page's directory.
    pub(crate) file: String,
    rows: Vec<&'a Value>,
}

impl<'a> Chart<'a> {
    /// Creates an empty chart from a Markdown image, whose alternative text is the title.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let (title, file) = line.strip_prefix("![")?.strip_suffix(')')?.split_once("](")?;
        let chart = Self { title: title.to_owned(), file: file.to_owned(), rows: Vec::new() };
        file.contains("benchmarks/").then_some(chart)
    }

    pub(crate) fn add(&mut self, row: &'a Value) {
        self.rows.push(row);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the SVG text.
    pub(crate) fn draw(&self) -> Result<String> {
        let has_size = |row: &&Value| row["counts"]["slice_kib"].is_number();
        ensure!(self.rows.iter().all(has_size), "{} charts a row without a slice size", self.file);
        let mut svg = String::new();
        self.draw_slices(&mut svg).map(|()| svg)
    }

    /// Draws each way of sending on logarithmic axes.
    fn draw_slices(&self, svg: &mut String) -> Result<()> {
        let points = |key: &str| -> Vec<_> {
            let point = |row: &Value| {
                Some((number(&row["counts"]["slice_kib"]), row.pointer(key)?.as_f64()?))
            };
            self.rows.iter().copied().filter_map(point).collect()
        };
        let lines = [
            ("Always copying", ORANGE_LINE, points("/counts/copy_us")),
            ("Always sendfile", RGBColor(0x77, 0x77, 0x77), points("/twin")),
            ("SocketSender", BLUE_LINE, points("/ours")),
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
}
