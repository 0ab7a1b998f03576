/** The order of a table's rows, and the headers that change it. */
import type { JSX } from "preact";

import { UNITS } from "../data/format";

export interface Order {
  column: string;
  /** 1 is ascending, and -1 descending. */
  sign: number;
}

/** Undefined is an unknown or empty value. */
export type SortKey = number | string | undefined;

const FACTORS: Record<string, number> = {
  ...Object.fromEntries(UNITS.map((unit, power) => [unit, 1024 ** power])),
  ...Object.fromEntries(["kB", "MB", "GB", "TB", "PB"].map((unit, power) => [unit, 1000 ** (power + 1)])),
  "": 1,
  "%": 1,
  s: 1,
  min: 60,
  h: 3600,
  days: 86400,
};
const collator = new Intl.Collator(undefined, { numeric: true });

/** A text that begins with a size, a duration or another amount is sorted by that amount. */
export function sortKeyOf(text: string): SortKey {
  const [, amount, unit = ""] = /^(\d+(?:\.\d+)?)(?: ([A-Za-z%]+)|$)/.exec(text.trim()) ?? [];
  const factor = FACTORS[unit];
  return amount && factor ? Number(amount) * factor : text.trim() || undefined;
}

/** Amounts come before texts, and unknown values come last in both directions. */
export function compareKeys(a: SortKey, b: SortKey, sign: number): number {
  if (a === undefined || b === undefined) {
    return Number(a === undefined) - Number(b === undefined);
  }
  if (typeof a === "number") {
    return sign * (typeof b === "number" ? a - b : -1);
  }
  return sign * (typeof b === "number" ? 1 : collator.compare(a, b));
}

interface HeaderProps {
  column: string;
  order?: Order;
  onChange: (order: Order) => void;
  class?: string;
}

export function SortHeader({ column, order, onChange, class: classes }: HeaderProps): JSX.Element {
  const sign = order?.column === column ? order.sign : 0;
  const direction = sign > 0 ? "ascending" : "descending";
  return (
    <th class={classes} aria-sort={sign === 0 ? undefined : direction}>
      <button
        type="button"
        class="plain"
        aria-label={`Sort by ${column}`}
        onClick={() => onChange({ column, sign: -sign || 1 })}
      >
        {column}
      </button>
    </th>
  );
}
