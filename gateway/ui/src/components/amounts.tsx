/** Controls for a number with a unit. A unit that the user types or pastes, as in "2 g", is selected. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { formatSize } from "../data/format";
import type { ControlProps } from "./dialog";

const AMOUNT = /^\s*(\d+(?:\.\d*)?|\.\d+)\s*([a-z%]*)\s*$/i;
const BYTES = { MiB: "MiB", GiB: "GiB", TiB: "TiB" };

/** A unit that is not in the list is the server's to judge. */
function unitFor(typed: string, units: string[]): string {
  const beginsWithIt = (unit: string): boolean => unit.toLowerCase().startsWith(typed.toLowerCase());
  const decimal = /^[mgtp]b$/i.test(typed) ? typed.toUpperCase() : undefined;
  return units.includes(typed) ? typed : (decimal ?? units.find(beginsWithIt) ?? typed);
}

function AmountInput(props: ControlProps & { units: Record<string, string>; usual: string }): JSX.Element {
  const { attributes, label, placeholder, value, onChange, units, usual } = props;
  const [typed, setTyped] = useState<{ text: string; value: string }>();
  const [chosen, setChosen] = useState(usual);
  const [isAmount, number = value, unit = chosen] = AMOUNT.exec(value) ?? [];
  const type = (text: string): void => {
    const [, digits, suffix] = AMOUNT.exec(text) ?? [];
    const next = suffix ? unitFor(suffix, Object.keys(units)) : unit;
    const whole = digits ? digits.replace(/^\./, "0.").replace(/\.$/, "") + next : text.trim();
    setChosen(next in units ? next : chosen);
    setTyped({ text, value: whole });
    onChange(whole);
  };
  const choose = (next: string): void => {
    setChosen(next);
    onChange(isAmount ? number + next : value);
  };
  return (
    <span class="compound">
      <input
        {...attributes}
        inputMode="decimal"
        autocomplete="off"
        placeholder={placeholder && AMOUNT.test(placeholder) ? `Default: ${formatSize(placeholder)}` : placeholder}
        value={typed?.value === value ? typed.text : number}
        onInput={(event) => type(event.currentTarget.value)}
        onBlur={() => setTyped(undefined)}
      />
      <select
        aria-label={`Unit of ${label}`}
        disabled={value !== "" && !isAmount}
        value={unit}
        onInput={(event) => choose(event.currentTarget.value)}
      >
        {Object.entries({ ...units, [unit]: units[unit] ?? (unit || "bytes") }).map(([id, text]) => (
          <option key={id} value={id}>
            {text}
          </option>
        ))}
      </select>
    </span>
  );
}

export function DiskSize(props: ControlProps): JSX.Element {
  return <AmountInput {...props} units={BYTES} usual="GiB" />;
}

export function MemorySize(props: ControlProps): JSX.Element {
  return <AmountInput {...props} units={{ ...BYTES, "%": "%" }} usual="MiB" />;
}

export function Bandwidth(props: ControlProps): JSX.Element {
  return <AmountInput {...props} units={{ KiB: "KiB/s", MiB: "MiB/s", Mbit: "Mbit/s", Gbit: "Gbit/s" }} usual="MiB" />;
}

export function Expiry(props: ControlProps): JSX.Element {
  const units = { M: "minutes", H: "hours", d: "days", w: "weeks", m: "months", y: "years" };
  return <AmountInput {...props} units={units} usual="d" />;
}
