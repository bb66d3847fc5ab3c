import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import type { Figure } from "./figures.js";
import { gaps, marked, type Step, type Timeline } from "./series.js";
import { hour } from "./words.js";

// Draws one figure on a canvas. This is the only file that uses uPlot.

const height = 132;
const font = '11px system-ui, -apple-system, "Segoe UI", Roboto, "Noto Sans", sans-serif';
const timeTicks = [1, 2, 5, 10, 15, 30, 60, 120, 180, 240, 360, 720].map((minutes) => minutes * 60_000);

const middle = (step: Step): number => (step.startMs + step.endMs) / 2;

/** Plot fills the width of its element and follows the theme until it is destroyed. */
export class Plot {
  private readonly plot: uPlot;
  private readonly colors = new Map<string, string>();
  private readonly destroyed = new AbortController();
  private readonly observers: (ResizeObserver | MutationObserver)[];
  private cursor = -1;

  constructor(
    private readonly element: HTMLElement,
    private figure: Figure,
    private time: Timeline,
  ) {
    this.plot = new uPlot(this.options(), this.data(), element);
    const repaint = (): void => {
      this.colors.clear();
      this.plot.redraw(false, true);
    };
    const size = new ResizeObserver(() => this.plot.setSize({ width: element.clientWidth, height })),
      theme = new MutationObserver(repaint);
    size.observe(element);
    theme.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", repaint, this.destroyed);
    this.observers = [size, theme];
  }

  destroy(): void {
    this.destroyed.abort();
    for (const observer of this.observers) observer.disconnect();
    this.plot.destroy();
  }

  /** update draws new values of the same lines, except those whose labels are in hidden. */
  update(figure: Figure, time: Timeline, hidden: string[]): void {
    this.figure = figure;
    this.time = time;
    this.plot.batch(() => {
      figure.lines.forEach(({ label }, i) => this.plot.setSeries(i + 1, { show: !hidden.includes(label) }));
      this.plot.setData(this.data());
    });
    this.point(this.cursor);
  }

  /** point moves the cursor to a step, or hides it if the index is -1. */
  point(index: number): void {
    this.cursor = index;
    const step = this.time.steps[index];
    this.plot.setCursor(
      step ? { left: this.plot.valToPos(middle(step), "x"), top: 0 } : { left: -10, top: -10 },
    );
  }

  /** indexAt returns the step that is nearest to a horizontal position in the viewport. */
  indexAt(clientX: number): number {
    return this.plot.posToIdx(clientX - this.plot.over.getBoundingClientRect().left);
  }

  private data(): uPlot.AlignedData {
    return [this.time.steps.map(middle), ...this.figure.lines.map((line) => line.values)];
  }

  /** color resolves a CSS variable, because a canvas understands neither var() nor light-dark(). */
  private color(name: string, alpha = 1): string {
    if (!this.colors.has(name)) {
      this.element.style.color = `var(${name})`;
      this.colors.set(name, getComputedStyle(this.element).color);
      this.element.style.color = "";
    }
    return this.colors.get(name)!.replace(/^rgb\((.*)\)$/, `rgba($1, ${alpha})`);
  }

  private options(): uPlot.Options {
    const axis: uPlot.Axis = { font, stroke: () => this.color("--ink3"), ticks: { show: false }, gap: 4 };
    return {
      width: this.element.clientWidth,
      height,
      ms: 1,
      padding: [10, 16, 0, 0],
      legend: { show: false },
      cursor: {
        y: false,
        points: { size: 7, fill: (_, i) => `var(${this.figure.lines[i - 1]!.color})`, width: 0 },
      },
      scales: {
        x: { range: () => [this.time.steps[0]!.startMs, this.time.steps.at(-1)!.endMs] },
        y: { range: (_, __, max) => [0, Math.max(1, 1.08 * (max ?? 0))] },
      },
      axes: [
        {
          ...axis,
          size: 24,
          gap: 7,
          space: 56,
          incrs: timeTicks,
          grid: { show: false },
          values: (_, ticks) => ticks.map(hour),
        },
        {
          ...axis,
          size: 50,
          space: 24,
          incrs: this.figure.ticks,
          grid: { stroke: () => this.color("--line"), width: 1 },
          values: (_, ticks) => ticks.map((value) => (value ? this.figure.format(value) : "0")),
        },
      ],
      series: [
        {},
        ...this.figure.lines.map(({ color, dash, filled }, i): uPlot.Series => ({
          stroke: () => this.color(color),
          fill: filled ? () => this.color(color, 0.12) : undefined,
          width: 1.75,
          dash: dash.map((length) => length * devicePixelRatio),
          points: {
            show: false,
            filter: () => marked(this.figure.lines[i]!.values),
            size: 6,
            width: 0,
            fill: () => this.color(color),
          },
        })),
      ],
      hooks: { drawAxes: [(plot) => this.hatchGaps(plot)], draw: [(plot) => this.markLeaderChanges(plot)] },
    };
  }

  private hatchGaps(plot: uPlot): void {
    const { ctx, bbox } = plot;
    ctx.save();
    ctx.beginPath();
    for (const [startMs, endMs] of gaps(this.time)) {
      const left = plot.valToPos(startMs, "x", true);
      ctx.rect(left, bbox.top, plot.valToPos(endMs, "x", true) - left, bbox.height);
    }
    ctx.clip();
    ctx.beginPath();
    for (let x = bbox.left - bbox.height; x < bbox.left + bbox.width; x += 7 * devicePixelRatio) {
      ctx.moveTo(x, bbox.top + bbox.height);
      ctx.lineTo(x + bbox.height, bbox.top);
    }
    ctx.setLineDash([]);
    ctx.lineWidth = devicePixelRatio;
    ctx.strokeStyle = this.color("--line2", 0.35);
    ctx.stroke();
    ctx.restore();
  }

  private markLeaderChanges(plot: uPlot): void {
    const { ctx, bbox } = plot,
      px = devicePixelRatio;
    ctx.save();
    ctx.fillStyle = this.color("--ink2");
    for (const ms of this.time.leaderChangesMs) {
      const x = Math.round(plot.valToPos(ms, "x", true));
      ctx.fillRect(x, bbox.top, px, bbox.height);
      ctx.beginPath();
      ctx.moveTo(x - 4 * px, bbox.top - 7 * px);
      ctx.lineTo(x + 5 * px, bbox.top - 7 * px);
      ctx.lineTo(x + px / 2, bbox.top);
      ctx.fill();
    }
    ctx.restore();
  }
}
