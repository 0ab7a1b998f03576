/** The server's key tables, from which the configuration forms are built. */
import { apiUrl, get } from "./api";
import { type Resource, useLoaded } from "./resource";
import type { Config, ConfigurationKey, ConfigurationMetadata } from "./types";

export type KeyInfo = ConfigurationKey & { name: string };
export type KeyTables = ConfigurationMetadata["configs"];
export type KeyGroups = [title: string, keys: KeyInfo[]][];

export async function loadKeyTables(): Promise<KeyTables> {
  return (await get<ConfigurationMetadata>(apiUrl("/metadata/configuration"))).configs;
}

/** Show a key's field only after the tables arrive. They decide its place and control, so they would replace it. */
export function useKeyTables(): Resource<KeyTables> {
  return useLoaded("key tables", loadKeyTables);
}

/** Returns an entity's settable keys by group. Patterns such as `user.*` have no field of their own. */
export function keyGroups(tables: KeyTables | undefined, entity: string): KeyGroups {
  return Object.entries(tables?.[entity] ?? {})
    .map(([title, { keys }]): KeyGroups[number] => [
      title,
      keys
        .flatMap((row) => Object.entries(row).map(([name, info]) => ({ ...info, name })))
        .filter(({ name, applies }) => !/[*<]|^volatile\./.test(name) && applies !== "never"),
    ])
    .filter(([, keys]) => keys.length > 0);
}

/** Returns a test for whether a key of the entity has a separate value on each member. */
export function memberKeyTest(tables: KeyTables, entity: string): (name: string) => boolean {
  const keys = keyGroups(tables, entity).flatMap(([, group]) => group);
  return (name) => keys.some((key) => key.name === name && key.scope === "local");
}

/** The server returns a secret that is set as `true` instead of its text, and keeps it if it gets `true` back. */
export function isHidden(value: unknown): boolean {
  return value === true;
}

export function isTrue(value = ""): boolean {
  return /^(true|1|yes|on)$/i.test(value);
}

/** An empty value unsets the key. */
export function withValue(config: Config, name: string, value: string): Config {
  const changed = { ...config, [name]: value };
  if (value === "") {
    delete changed[name];
  }
  return changed;
}
