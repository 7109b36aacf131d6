// A line chart over time.

import { h } from "./dom.js";
import { clock } from "./format.js";

const [WIDTH, HEIGHT] = [600, 120];

/**
 * `series` are `{ label, tone, points }`, and points are `[milliseconds, value or null]`. A line is interrupted where points are
 * more than `stepMs` apart. `least` is the smallest top of the scale, and `missing` the legend of a `null`. `axis`
 * formats a time.
 */
export function chart({ title, series, from, to, stepMs, format, least = 1, missing = "unknown", axis = clock }) {
  const top = Math.max(least, ...series.flatMap((it) => it.points.map(([, value]) => value)));
  const place = ([at, value]) =>
    `${(WIDTH * (at - from) / (to - from)).toFixed(1)} ${(HEIGHT * (1 - value / top)).toFixed(1)}`;
  const line = ({ points: all, tone }) => {
    const points = all.filter(([, value]) => value !== null);
    const joins = (index) => index > 0 && points[index][0] - points[index - 1][0] <= stepMs;
    const d = points.map((point, index) => joins(index) ? `L${place(point)}` : `M${place(point)}h0`).join("");
    return h(`path.${tone}`, { d });
  };
  const latest = ({ points }) => {
    const value = points.at(-1)?.[1] ?? null;
    return value === null ? missing : format(value);
  };
  const grid = [0, HEIGHT / 2, HEIGHT].map((y) => h("line", { x1: 0, x2: WIDTH, y1: y, y2: y }));
  return h(
    "figure.chart",
    h(
      "figcaption",
      h("h3", title),
      series.map((it) => h(`span.legend.${it.tone}`, `${it.label} `, h("strong", latest(it)))),
    ),
    h("small.muted", format(top)),
    h(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": `${title}, scale up to ${format(top)}`,
      },
      grid,
      series.map(line),
    ),
    h("div.axis", h("small.muted", axis(from)), h("small.muted", axis(to))),
  );
}
