/** Forms for the fields of API objects that are neither configuration keys nor devices. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { capitalize } from "../data/format";
import { Field, type FieldSpec } from "./dialog";

/** `kind` is the field's type in the API, if that is not text. */
export type ValueSpec = FieldSpec & { kind?: "words" | "flag" | "number" };
export type Row = Record<string, unknown>;

export interface ListSpec {
  /** The name of one row, such as "ingress rule". */
  noun: string;
  columns: Record<string, ValueSpec>;
}

function parseValue(text: string, kind: ValueSpec["kind"]): unknown {
  switch (kind) {
    case "words":
      return text.split(/[\s,]+/).filter(Boolean);
    case "flag":
      return text === "true";
    case "number":
      return /^\d*$/.test(text) ? Number(text) : text; // the server explains what is wrong with other text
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
      choices={kind === "flag" ? ["false", "true"] : spec.choices}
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

export function ListForm(props: { spec: ListSpec; rows: Row[]; onChange: (rows: Row[]) => void }): JSX.Element {
  const { spec, rows, onChange } = props;
  const set = (index: number, name: string, value: unknown): void =>
    onChange(rows.map((row, at) => (at === index ? { ...row, [name]: value } : row)));
  return (
    <div class="key-form">
      {rows.map((row, index) => (
        <fieldset key={index}>
          <legend>{`${capitalize(spec.noun)} ${index + 1}`}</legend>
          <div class="pair">
            {Object.entries(spec.columns).map(([name, column]) => (
              <ValueField key={name} {...column} value={row[name]} onChange={(value) => set(index, name, value)} />
            ))}
          </div>
          <button type="button" onClick={() => onChange(rows.filter((_, at) => at !== index))}>
            Remove {spec.noun} {index + 1}
          </button>
        </fieldset>
      ))}
      <div class="actions">
        <button type="button" onClick={() => onChange([...rows, newRow(spec)])}>
          Add {spec.noun}
        </button>
      </div>
    </div>
  );
}
