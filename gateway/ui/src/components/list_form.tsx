/** Forms for the fields of API objects that are neither configuration keys nor devices. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { capitalize } from "../data/format";
import { Field, type FieldSpec } from "./dialog";
import { useFieldError } from "./form_errors";

/** `kind` is the field's type in the API, if that is not text. */
export type ValueSpec = FieldSpec & { kind?: "words" | "flag" | "number" };
export type Row = Record<string, unknown>;

export interface ListSpec {
  /** The name of one row, such as "ingress rule". */
  noun: string;
  /** What the server's errors write before a row's index. */
  serverNoun: string;
  columns: Record<string, ValueSpec>;
}

export const NO_OR_YES: [string, string][] = [
  ["false", "No"],
  ["true", "Yes"],
];

function parseValue(text: string, kind: ValueSpec["kind"]): unknown {
  switch (kind) {
    case "words":
      return text.split(/[\s,]+/).filter(Boolean);
    case "flag":
      return text === "true";
    case "number":
      return /^\d*$/.test(text) ? Number(text) : text;
    default:
      return text;
  }
}

function formatValue(value: unknown): string {
  if (Array.isArray(value)) {
    return value.join(", ");
  }
  return value === 0 || value == null ? "" : `${value as string}`;
}

export function ValueField(props: ValueSpec & { value: unknown; onChange: (value: unknown) => void }): JSX.Element {
  const { kind, value, onChange, ...spec } = props;
  // The typed text stays while it stands for the value, so that a trailing comma is not removed.
  const [typed, setTyped] = useState<string>();
  const stands = typed !== undefined && formatValue(parseValue(typed, kind)) === formatValue(value);
  return (
    <Field
      {...spec}
      choices={kind === "flag" ? NO_OR_YES : spec.choices}
      digits={kind === "number"}
      value={stands ? typed : formatValue(value)}
      onChange={(text) => {
        setTyped(text);
        onChange(parseValue(text, kind));
      }}
    />
  );
}

export function newRow({ columns }: ListSpec): Row {
  return Object.fromEntries(
    Object.entries(columns).map(([name, { choices, kind }]) => [
      name,
      parseValue([choices?.[0] ?? ""].flat()[0] ?? "", kind),
    ]),
  );
}

interface RowProps {
  spec: ListSpec;
  index: number;
  row: Row;
  /** Without a row, it is removed. */
  onChange: (row?: Row) => void;
}

function RowForm({ spec: { noun, serverNoun, columns }, index, row, onChange }: RowProps): JSX.Element {
  const label = `${noun} ${index + 1}`;
  const scope = `${serverNoun} ${index}`;
  const error = useFieldError([""], scope, label);
  return (
    <fieldset>
      <legend>{capitalize(label)}</legend>
      <div class="pair">
        {Object.entries(columns).map(([name, column]) => (
          <ValueField
            key={name}
            {...column}
            names={[name, ...(column.names ?? [])]}
            scope={scope}
            scopeLabel={label}
            value={row[name]}
            onChange={(value) => onChange({ ...row, [name]: value })}
          />
        ))}
      </div>
      {error.notice}
      <button type="button" onClick={() => onChange()}>
        Remove {label}
      </button>
    </fieldset>
  );
}

export function ListForm(props: { spec: ListSpec; rows: Row[]; onChange: (rows: Row[]) => void }): JSX.Element {
  const { spec, rows, onChange } = props;
  const set = (index: number, changed?: Row): void =>
    onChange(rows.flatMap((row, at) => (at !== index ? [row] : changed ? [changed] : [])));
  return (
    <div class="key-form">
      {rows.map((row, index) => (
        <RowForm key={index} spec={spec} index={index} row={row} onChange={(changed) => set(index, changed)} />
      ))}
      <div class="actions">
        <button type="button" onClick={() => onChange([...rows, newRow(spec)])}>
          Add {spec.noun}
        </button>
      </div>
    </div>
  );
}
