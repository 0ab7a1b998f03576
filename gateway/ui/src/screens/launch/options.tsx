/** The part of the launch form that corresponds to --env, --env-file, --volume and --publish of `covey launch`. */
import type { JSX } from "preact";

import { Field } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { messageOf } from "../../data/api";
import { type PoolVolume, volumeChoices } from "../../data/volumes";

const FILE_BYTES_MAX = 1 << 20;

/** Each text has one entry per line. */
export interface Options {
  variables: string;
  /** Names and values of variables whose values have several lines. */
  longVariables: [string, string][];
  volumes: string;
  ports: string;
}

export const NO_OPTIONS: Options = { variables: "", longVariables: [], volumes: "", ports: "" };

async function readVariables(file: File): Promise<string> {
  if (file.size > FILE_BYTES_MAX) {
    throw new Error(`${file.name} is larger than 1 MiB.`);
  }
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.subarray(0, 2).join()] ?? "utf-8";
  const text = new TextDecoder(encoding, { fatal: true }).decode(bytes).replace(/\r*\n|\r/g, "\n");
  if (text.includes("\0")) {
    const line = text.slice(0, text.indexOf("\0")).split("\n").length;
    throw new Error(`${file.name}:${line}: A line cannot have a null byte; save the file as UTF-8.`);
  }
  return text;
}

interface Props {
  options: Options;
  onChange: (options: Options) => void;
}

function LongVariables({ options, onChange }: Props): JSX.Element {
  const rows = options.longVariables;
  const change = (longVariables: typeof rows): void => onChange({ ...options, longVariables });
  const set = (index: number, row: [string, string]): void => change(rows.map((one, at) => (at === index ? row : one)));
  return (
    <>
      {rows.map(([name, value], index) => (
        <div key={index} class="pair">
          <Field label={`Name of variable ${index + 1}`} value={name} onChange={(text) => set(index, [text, value])} />
          <Field
            label={`Value of variable ${index + 1}`}
            multiline
            value={value}
            onChange={(text) => set(index, [name, text])}
          />
        </div>
      ))}
      <div>
        <button type="button" onClick={() => change([...rows, ["", ""]])}>
          Add a variable with several lines
        </button>
      </div>
    </>
  );
}

export function OptionFields({ options, volumes, onChange }: Props & { volumes: PoolVolume[] }): JSX.Element {
  const bind = (field: "variables" | "volumes" | "ports"): { value: string; onChange: (value: string) => void } => ({
    value: options[field],
    onChange: (value) => onChange({ ...options, [field]: value }),
  });
  const load = (file?: File): void => {
    const append = (text: string): void =>
      onChange({ ...options, variables: [options.variables, text].filter(Boolean).join("\n") });
    void (file && readVariables(file).then(append, (error: unknown) => notify(messageOf(error), "bad")));
  };
  const mountable = volumeChoices(volumes.filter(({ content_type: type }) => type === "filesystem"));
  const mount = (id: string): void =>
    bind("volumes").onChange([options.volumes.trimEnd(), `${id}:/mnt/${id.split("/")[1]}`].filter(Boolean).join("\n"));
  return (
    <details>
      <summary>Variables, volumes and ports</summary>
      <div class="key-form">
        <Field
          label="Variables"
          hint="One NAME=VALUE per line. Use quotes only around a value with several lines."
          names={["Variables"]}
          multiline
          {...bind("variables")}
        />
        <label class="field">
          <span>Add variables from a file</span>
          <input type="file" onChange={(event) => load(event.currentTarget.files?.[0])} />
        </label>
        <LongVariables options={options} onChange={onChange} />
        <Field
          label="Volumes"
          hint="One [POOL/]VOLUME:/PATH[:ro] per line. A missing volume is created with the image's files."
          names={["Volumes"]}
          multiline
          {...bind("volumes")}
        />
        {mountable.length > 0 && (
          <Field
            label="Add an existing volume"
            choices={[["", "Choose…"], ...mountable]}
            value=""
            onChange={(id) => id && mount(id)}
          />
        )}
        <Field
          label="Published ports"
          hint="One [ADDRESS:]HOST_PORT:PORT[/udp] per line, for applications only."
          names={["Published ports"]}
          multiline
          {...bind("ports")}
        />
      </div>
    </details>
  );
}
