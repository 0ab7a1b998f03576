/** The server's key tables, from which the configuration forms are built. */
import { apiUrl } from "./api";
import { useResource } from "./resource";
import type { Config, ConfigurationKey, ConfigurationMetadata } from "./types";

export type KeyInfo = ConfigurationKey & { name: string };
export type KeyTables = ConfigurationMetadata["configs"];
export type KeyGroups = [title: string, keys: KeyInfo[]][];

export function useKeyTables(): KeyTables | undefined {
  return useResource<ConfigurationMetadata>(apiUrl("/metadata/configuration")).value?.configs;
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
export function memberKeyTest(tables: KeyTables | undefined, entity: string): (name: string) => boolean {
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
