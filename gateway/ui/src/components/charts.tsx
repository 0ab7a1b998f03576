/** Usage as graphs. */
import type { JSX } from "preact";

import type { Amount } from "../data/capacity";
import { formatBytes } from "../data/format";

const HEIGHT = 100;
const NEARLY_FULL = 0.9;

/** Draws the samples over the full width, scaled to their maximum or to `floor` if that is larger. */
export function Graph({ samples, floor }: { samples: number[]; floor: number }): JSX.Element {
  const top = Math.max(floor, ...samples) * 1.1;
  const series = samples.length === 1 ? [...samples, ...samples] : samples;
  const width = Math.max(1, series.length - 1);
  const points = series.map((value, index) => `${index},${HEIGHT * (1 - value / top)}`).join(" ");
  return (
    <svg class="graph" viewBox={`0 0 ${width} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
      {series.length > 0 && <polygon points={`0,${HEIGHT} ${points} ${width},${HEIGHT}`} />}
      <polyline points={points} />
    </svg>
  );
}

export function Meter({ used, total, label }: { used: number; total: number; label: string }): JSX.Element {
  const share = total > 0 ? Math.min(1, used / total) : 0;
  return (
    <span class="meter">
      <span class={`bar ${share >= NEARLY_FULL ? "bad" : ""}`}>
        <span style={{ width: `${100 * share}%` }} />
      </span>
      {label}
    </span>
  );
}

/** Shows bytes. */
export function AmountMeter({ amount }: { amount?: Amount | null }): JSX.Element | null {
  return amount ? <Meter {...amount} label={`${formatBytes(amount.used)} of ${formatBytes(amount.total)}`} /> : null;
}
