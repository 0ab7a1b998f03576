/** Forms for configuration keys and device options, built from the server's key tables. */
import type { JSX } from "preact";
import { useId, useState } from "preact/hooks";

import { apiUrl } from "../data/api";
import { type KeyGroups, type KeyInfo, type KeyTables, isHidden, keyGroups, withValue } from "../data/keys";
import { useResource } from "../data/resource";
import { isSecret, isSecretKey } from "../data/secrets";
import type { Config, Devices, Network, StoragePool } from "../data/types";
import { useVolumes } from "../data/volumes";
import { DiskSize, Expiry, MemorySize } from "./amounts";
import { Search } from "./basics";
import type { FieldSpec } from "./dialog";
import { useFieldError } from "./form_errors";

/** Values that apply where the object sets none, with the name of the profile that provides each. */
export type Inherited = Record<string, { value: string; profile: string }>;
export type InheritedDevices = Record<string, { options: Config; profile: string }>;

const DEVICE_TYPES = [
  "disk",
  "nic",
  "proxy",
  "gpu",
  "usb",
  "tpm",
  "unix-char",
  "unix-block",
  "unix-hotplug",
  "infiniband",
  "none",
];

/** The options that most devices of a type need. */
const MAIN_OPTIONS: Record<string, string[]> = {
  disk: ["pool", "source", "path", "size"],
  nic: ["network"],
  proxy: ["listen", "connect"],
};

export function describeDevice({ type = "", ...options }: Config): string {
  return [type, ...Object.entries(options).map((pair) => pair.join("="))].join(" ");
}

interface KeyProps {
  /** The device whose option this is. */
  device?: string;
  name: string;
  info?: KeyInfo;
  value: string;
  inherited?: Inherited[string];
  /** Offered while the user types. */
  suggestions?: string[];
  onChange: (value: string) => void;
}

function controlFor(name: string, info?: KeyInfo): FieldSpec["control"] {
  if (name === "limits.memory" && info?.format !== "size") {
    return MemorySize; // that of an instance can be a percentage
  }
  if (name.endsWith("snapshots.expiry")) {
    return Expiry;
  }
  return info?.format === "size" ? DiskSize : undefined;
}

function KeyField({ device, name, info, value: stored, inherited, suggestions, onChange }: KeyProps): JSX.Element {
  const error = useFieldError([name], device);
  const list = useId();
  const value = isHidden(stored) ? "" : stored;
  const isMasked = isHidden(stored) || isSecret(name, inherited?.value ?? "");
  const fallback = isMasked ? "set, and not shown" : (inherited?.value ?? info?.default ?? "");
  const Control = controlFor(name, info);
  const attributes = { ...error.attributes, "aria-label": name };
  const choices = info?.type === "bool" ? ["true", "false"] : (info?.choices ?? []);
  const control = {
    ...attributes,
    value,
    onInput: (event: { currentTarget: { value: string } }) => onChange(event.currentTarget.value),
  };
  let input = (
    <input
      {...control}
      placeholder={fallback}
      {...(info?.secret || isSecretKey(name) ? { type: "password" } : { type: "text", list: suggestions && list })}
      autocomplete="off"
    />
  );
  if (Control) {
    input = <Control {...{ attributes, value, onChange }} label={name} placeholder={fallback} />;
  } else if (choices.length > 0 && info?.type === "bool") {
    input = (
      <select {...control}>
        <option value="">{fallback ? `not set (${fallback})` : "not set"}</option>
        {[...new Set([...choices, value])].filter(Boolean).map((choice) => (
          <option key={choice}>{choice}</option>
        ))}
      </select>
    );
  } else if (info?.type === "blob" || value.includes("\n")) {
    input = <textarea {...control} placeholder={fallback} rows={value ? 6 : 2} spellcheck={false} />;
  }
  return (
    <label class="key">
      <span>
        <code>{name}</code>
        {inherited && !value && <span class="tag">from {inherited.profile}</span>}
        {info?.applies === "start" && <span class="tag">next start</span>}
        {info?.scope === "local" && <span class="tag">per member</span>}
      </span>
      {input}
      {suggestions && (
        <datalist id={list}>
          {suggestions.map((text) => (
            <option key={text} value={text} />
          ))}
        </datalist>
      )}
      {error.notice}
      {info && (
        <small title={info.longdesc}>
          {info.shortdesc.replaceAll("`", "")}
          {info.type !== "bool" && choices.length > 0 && ` (${choices.join(", ")})`}
        </small>
      )}
    </label>
  );
}

/** A text box and a button for adding a named entry. Enter adds it instead of submitting the form. */
function AddRow(props: { label: string; add: (name: string) => void; children?: JSX.Element }): JSX.Element {
  const [name, setName] = useState("");
  const add = (event: Event): void => {
    event.preventDefault();
    if (name.trim()) {
      props.add(name.trim());
      setName("");
    }
  };
  return (
    <div class="add-row">
      <input
        aria-label={props.label}
        placeholder={props.label}
        value={name}
        onInput={(event) => setName(event.currentTarget.value)}
        onKeyDown={(event) => event.key === "Enter" && add(event)}
      />
      {props.children}
      <button type="button" onClick={add}>
        Add
      </button>
    </div>
  );
}

interface FormProps {
  /** Keys that have a field elsewhere. */
  omitted?: string[];
  device?: string;
  groups: KeyGroups;
  config: Config;
  inherited?: Inherited;
  onChange: (config: Config) => void;
}

/** CPU and memory are what users change most. */
function rank(keys: KeyInfo[]): number {
  return keys.some(({ name }) => name === "limits.cpu") ? 0 : 1;
}

export function KeyForm({ omitted = [], device, groups, config, inherited = {}, onChange }: FormProps): JSX.Element {
  const [filter, setFilter] = useState("");
  // Keys without a row in the table keep their field while it is empty.
  const [added, setAdded] = useState<string[]>([]);
  const [initial] = useState(config);
  const listed = new Set([...omitted, ...groups.flatMap(([, keys]) => keys.map(({ name }) => name))]);
  const others = [...new Set([...Object.keys({ ...initial, ...config, ...inherited }), ...added])].filter(
    (name) => !listed.has(name) && !/^(volatile|image)\./.test(name),
  );
  const matches = (text: string): boolean => text.toLowerCase().includes(filter.toLowerCase());
  const field = (name: string, info?: KeyInfo): JSX.Element => (
    <KeyField
      key={name}
      device={device}
      name={name}
      info={info}
      value={config[name] ?? ""}
      inherited={inherited[name]}
      onChange={(value) => onChange(withValue(config, name, value))}
    />
  );
  return (
    <div class="key-form">
      <Search label="Find a key" placeholder="Find a key" value={filter} onChange={setFilter} />
      {[...groups]
        .sort(([, a], [, b]) => rank(a) - rank(b))
        .map(([title, keys]) => {
          const shown = keys.filter((key) => !omitted.includes(key.name) && matches(`${key.name} ${key.shortdesc}`));
          const set = keys.filter(
            ({ name }) => !omitted.includes(name) && (name in config || name in inherited),
          ).length;
          return (
            shown.length > 0 && (
              <details key={title} open={filter !== "" || undefined}>
                <summary>
                  {title.replace("-", " ")}
                  {set > 0 && <span class="tag">{set} set</span>}
                </summary>
                {shown.map((key) => field(key.name, key))}
              </details>
            )
          );
        })}
      {others.filter(matches).map((name) => field(name))}
      <AddRow label="Another key, such as user.note" add={(name) => setAdded([...added, name])} />
    </div>
  );
}

/** Returns the names that an option of a device can have. */
function useSuggestions(project: string): (device: Config, option: string) => string[] | undefined {
  const pools = useResource<StoragePool[]>(apiUrl("/storage-pools", { recursion: 1 })).value;
  const networks = useResource<Network[]>(apiUrl("/networks", { recursion: 1, project })).value;
  const volumes = useVolumes(project).value;
  return (device, option) => {
    const lists: Record<string, { name: string }[] | undefined> = {
      pool: pools,
      network: networks?.filter(({ managed }) => managed),
      source: volumes?.filter(({ pool }) => pool === device.pool),
    };
    return lists[option] && [...new Set(lists[option].map(({ name }) => name))];
  };
}

interface DevicesProps {
  project: string;
  tables: KeyTables;
  devices: Devices;
  inherited?: InheritedDevices;
  onChange: (devices: Devices) => void;
}

export function DevicesForm({ project, tables, devices, inherited = {}, onChange }: DevicesProps): JSX.Element {
  const [newType, setNewType] = useState("disk");
  const suggest = useSuggestions(project);
  const all = keyGroups(tables, "devices");
  const optionsOf = (type: string): KeyInfo[] =>
    all.find(([title]) => title === type.replace(/^unix-(char|block)$/, "unix-char-block"))?.[1] ?? [];
  const remove = (name: string): void =>
    onChange(Object.fromEntries(Object.entries(devices).filter(([n]) => n !== name)));
  return (
    <div class="key-form">
      {Object.entries(devices).map(([name, { type = "", ...options }]) => (
        <fieldset key={name}>
          <legend>
            {name} <span class="tag">{type}</span>
          </legend>
          {MAIN_OPTIONS[type]?.map((option) => (
            <KeyField
              key={option}
              device={name}
              name={option}
              info={optionsOf(type).find((info) => info.name === option)}
              value={options[option] ?? ""}
              suggestions={suggest(options, option)}
              onChange={(value) => onChange({ ...devices, [name]: withValue({ type, ...options }, option, value) })}
            />
          ))}
          <KeyForm
            device={name}
            omitted={MAIN_OPTIONS[type]}
            config={options}
            onChange={(changed) => onChange({ ...devices, [name]: { type, ...changed } })}
            groups={[["More options", optionsOf(type)]]}
          />
          <button type="button" onClick={() => remove(name)}>
            Remove {name}
          </button>
        </fieldset>
      ))}
      {Object.entries(inherited)
        .filter(([name]) => !(name in devices))
        .map(([name, { options, profile }]) => (
          <div key={name} class="add-row">
            <span class="grows">
              {name} <span class="tag">from {profile}</span>
              <small>{describeDevice(options)}</small>
            </span>
            <button type="button" onClick={() => onChange({ ...devices, [name]: options })}>
              Override {name}
            </button>
          </div>
        ))}
      <AddRow label="Name of a new device" add={(name) => onChange({ [name]: { type: newType }, ...devices })}>
        <select aria-label="Device type" value={newType} onInput={(event) => setNewType(event.currentTarget.value)}>
          {DEVICE_TYPES.map((type) => (
            <option key={type}>{type}</option>
          ))}
        </select>
      </AddRow>
    </div>
  );
}
