/** Creates a pool or a network, which a cluster first needs defined on each member with that member's own values. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { type Query, apiUrl, change, segments } from "../data/api";
import { keyGroups, loadKeyTables, memberKeyTest, useKeyTables, withValue } from "../data/keys";
import { isClustered, members } from "../data/session";
import type { Config, CreateNetworkRequest, CreateStoragePoolRequest, Input } from "../data/types";
import { Loaded, Notice } from "./basics";
import { NAME_FIELD } from "./collection";
import { Dialog, Field, type FieldSpec, openDialog } from "./dialog";
import { KeyForm } from "./key_form";
import { useWritable } from "./writable";

type CreateRequest = CreateNetworkRequest | CreateStoragePoolRequest;

/** A driver, or a type of network. */
export interface Variant {
  id: string;
  label: string;
  /** The name of its key table. */
  entity: string;
  /** The request's fields that select it. */
  body: Input<CreateRequest>;
  /** The keys that have a field of their own. */
  keys: Record<string, FieldSpec>;
  config?: Config;
  /** One request creates it, with this query. */
  direct?: Query;
}

interface Props {
  kind: string;
  path: string;
  /** The label of the choice of variants. */
  choice: string;
  variants: Variant[];
}

function initialConfig(variant?: Variant): Config {
  return Object.fromEntries(
    Object.entries(variant?.keys ?? {}).flatMap(([key, { initial }]) => (initial ? [[key, initial]] : [])),
  );
}

function CreateDialog({ kind, path, choice, variants }: Props): JSX.Element {
  const tables = useKeyTables();
  const [name, setName] = useState("");
  const [id, setId] = useState(variants[0]?.id ?? "");
  const [config, setConfig] = useState(() => initialConfig(variants[0]));
  const [overrides, setOverrides] = useState<Record<string, Config>>({});
  /** The name of the object that a failed attempt has left behind. */
  const [leftover, setLeftover] = useState("");
  const variant = variants.find((one) => one.id === id) as Variant;
  const targets = isClustered() && !variant.direct ? members.value.map((member) => member.server_name) : [];
  const groups = keyGroups(tables.value, variant.entity);
  const localKeys = groups.flatMap(([, keys]) => keys).filter((key) => key.scope === "local");
  const varied = localKeys.filter((key) => key.name in variant.keys || key.name in config);

  const create = async (): Promise<void> => {
    const isLocal = memberKeyTest(tables.value ?? (await loadKeyTables()), variant.entity);
    const all = Object.entries({ ...config, ...variant.config });
    const part = (local: boolean): Config =>
      Object.fromEntries(all.filter(([key]) => (targets.length > 0 && isLocal(key)) === local));
    if (leftover) {
      await change("DELETE", apiUrl(path + segments`/${leftover}`));
      setLeftover("");
    }
    for (const target of targets) {
      const own = { ...part(true), ...overrides[target] };
      await change<CreateRequest>("POST", apiUrl(path, { target }), { ...variant.body, name, config: own });
      setLeftover(name);
    }
    await change<CreateRequest>("POST", apiUrl(path, variant.direct), { ...variant.body, name, config: part(false) });
  };
  const choose = (chosen: string): void => {
    setId(chosen);
    setConfig(initialConfig(variants.find((one) => one.id === chosen)));
    setOverrides({});
  };
  const override = (target: string, key: string): JSX.Element => (
    <Field
      key={key}
      label={`${variant.keys[key]?.label ?? key} on ${target}`}
      names={overrides[target]?.[key] ? [key] : []}
      scope={target}
      control={variant.keys[key]?.control}
      value={overrides[target]?.[key] ?? ""}
      onChange={(value) => setOverrides({ ...overrides, [target]: withValue(overrides[target] ?? {}, key, value) })}
    />
  );
  return (
    <Dialog title={`Create a ${kind}`} button="Create" unsaved={name !== ""} submit={create}>
      <Field {...NAME_FIELD} value={name} onChange={setName} />
      <Field label={choice} choices={variants.map((one) => [one.id, one.label])} value={id} onChange={choose} />
      {Object.entries(variant.keys).map(([key, spec]) => (
        <Field
          key={key}
          names={[key]}
          {...spec}
          value={config[key] ?? ""}
          onChange={(value) => setConfig(withValue(config, key, value))}
        />
      ))}
      {targets.length > 0 && localKeys.length > 0 && (
        <details>
          <summary>Values that differ between members</summary>
          <div class="key-form">
            {(varied.length > 0 ? targets : []).map((target) => (
              <fieldset key={target}>
                <legend>Member {target}</legend>
                {varied.map((key) => override(target, key.name))}
              </fieldset>
            ))}
            <small>An empty field means the common value. To vary another key, give it a common value below.</small>
          </div>
        </details>
      )}
      <details>
        <summary>All configuration keys</summary>
        <Loaded from={tables}>
          {() => (
            <KeyForm
              key={id}
              omitted={Object.keys(variant.keys)}
              groups={groups}
              config={config}
              onChange={setConfig}
            />
          )}
        </Loaded>
      </details>
      {leftover && (
        <Notice tone="warn">
          The {kind} {leftover} is incomplete until this succeeds. Another attempt first deletes it.
        </Notice>
      )}
    </Dialog>
  );
}

export function CreateOnMembers(props: Props): JSX.Element | null {
  return useWritable() ? (
    <button class="primary" onClick={() => openDialog(<CreateDialog {...props} />)}>
      Create {props.kind}
    </button>
  ) : null;
}
