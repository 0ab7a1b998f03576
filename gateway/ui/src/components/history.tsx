/** The recorded usage of a member or an instance, as graphs with axes. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { formatBytes, formatPercent } from "../data/format";
import { useResource } from "../data/resource";
import type { UsageHistory as History, UsageSample } from "../data/types";
import { Card, Loaded, Notice } from "./basics";

const POLL_MS = 15_000;
const RANGES = { "1h": "1 hour", "24h": "24 hours", "7d": "7 days", "30d": "30 days" };
const [WIDTH, HEIGHT] = [1000, 100];
const DAY_S = 86_400;

type Quantity = Exclude<keyof UsageSample, "time">;

interface ChartSpec {
  title: string;
  lines: [Quantity, string][];
  format: (value: number) => string;
  /** The top of the axis, which doubles until the values fit. */
  floor: number;
  /** Tops that are tried before. */
  smaller?: number[];
}

const rate = (bytes: number): string => `${formatBytes(bytes)}/s`;
const CHARTS: ChartSpec[] = [
  {
    title: "CPU",
    lines: [["cpu", "Of one core"]],
    format: (cores) => formatPercent(100 * cores),
    floor: 1,
    smaller: [0.1, 0.2, 0.5],
  },
  { title: "Memory", lines: [["memory", "In use"]], format: formatBytes, floor: 1 << 20 },
  {
    title: "Disk",
    lines: [
      ["disk_read", "Read"],
      ["disk_written", "Written"],
    ],
    format: rate,
    floor: 1024,
  },
  {
    title: "Network",
    lines: [
      ["received", "Received"],
      ["sent", "Sent"],
    ],
    format: rate,
    floor: 1024,
  },
];
const DISK_SPACE: ChartSpec = {
  title: "Disk space of the state directory",
  lines: [["disk_space", "In use"]],
  format: formatBytes,
  floor: 1 << 30,
};

/** Each sample is a horizontal step. A missing sample interrupts the line. */
function pathOf({ start, end, step_seconds: step, samples }: History, quantity: Quantity, top: number): string {
  const x = (time: number): string => ((WIDTH * (time - start)) / (end - start)).toFixed(1);
  return samples
    .map((sample, index) => {
      const y = (HEIGHT * (1 - sample[quantity] / top)).toFixed(1);
      const continues = samples[index - 1]?.time === sample.time - step;
      return `${continues ? "V" : `M${x(sample.time)} `}${y}H${x(sample.time + step)}`;
    })
    .join("");
}

function Chart({ history, spec }: { history: History; spec: ChartSpec }): JSX.Element {
  const { start, end, samples } = history;
  const peak = Math.max(0, ...samples.flatMap((sample) => spec.lines.map(([quantity]) => sample[quantity])));
  const top =
    spec.smaller?.find((one) => one >= peak) ?? spec.floor * 2 ** Math.ceil(Math.log2(Math.max(1, peak / spec.floor)));
  const clock = new Intl.DateTimeFormat(
    undefined,
    end - start > DAY_S ? { month: "short", day: "numeric" } : { timeStyle: "short" },
  );
  const last = samples.at(-1);
  const isCurrent = last !== undefined && last.time >= end - 2 * history.step_seconds;
  return (
    <Card title={spec.title}>
      <div class="chart">
        <div class="values">
          {[1, 0.5, 0].map((share) => (
            <span key={share}>{spec.format(share * top)}</span>
          ))}
        </div>
        <svg
          viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
          preserveAspectRatio="none"
          role="img"
          aria-label={last ? `${spec.title}, with a peak of ${spec.format(peak)}` : `${spec.title}, without values`}
        >
          <path class="rules" d={[0, 0.5, 1].map((share) => `M0 ${share * HEIGHT}H${WIDTH}`).join("")} />
          {spec.lines.map(([quantity], index) => (
            <path key={quantity} class={`line-${index}`} d={pathOf(history, quantity, top)} />
          ))}
        </svg>
        <div class="times">
          {[start, (start + end) / 2, end].map((time) => (
            <span key={time}>{clock.format(1000 * time)}</span>
          ))}
        </div>
      </div>
      <small class="legend">
        {spec.lines.map(([quantity, label], index) => (
          <span key={quantity} class={`line-${index}`}>
            {label}
            {isCurrent && `: ${spec.format(last[quantity])}`}
          </span>
        ))}
        {!last && "Nothing is recorded in this range."}
      </small>
    </Card>
  );
}

export function UsageHistory({ url, member }: { url: (range: string) => string; member?: boolean }): JSX.Element {
  const [range, setRange] = useState("1h");
  const resource = useResource<History>(url(range), undefined, POLL_MS);
  return (
    <>
      <div class="toolbar ranges" role="group" aria-label="Range of the graphs">
        {Object.entries(RANGES).map(([id, label]) => (
          <button key={id} aria-pressed={id === range} onClick={() => setRange(id)}>
            {label}
          </button>
        ))}
      </div>
      <Loaded from={resource}>
        {(history) => (
          <>
            {history.unread.length > 0 && (
              <Notice tone="warn">The values that {history.unread.join(", ")} recorded cannot be read now.</Notice>
            )}
            <div class="grid charts">
              {(member ? [...CHARTS, DISK_SPACE] : CHARTS).map((spec) => (
                <Chart key={spec.title} history={history} spec={spec} />
              ))}
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}
