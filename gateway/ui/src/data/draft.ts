/** An object while it is edited as a form and as YAML. The text has placeholders for secrets. */
import { parse, stringify } from "yaml";

import { messageOf } from "./api";
import { isHidden } from "./keys";
import { HIDDEN, isSecret } from "./secrets";
import type { Config, Devices } from "./types";

export interface Document {
  description?: string;
  config?: Config;
  devices?: Devices;
  [field: string]: unknown;
}

export interface Draft {
  loaded: Document;
  document: Document;
  text: string;
  /** Why the text is invalid. */
  error: string;
  revealed: boolean;
  /** The values behind the placeholders in the text. */
  masked: Config;
  /** The keys that the user has changed in the form, whose fields must keep what was typed. */
  typed: string[];
}

function toYaml(document: Document): string {
  return stringify(document, { lineWidth: 0 });
}

function mapConfig(config: Config, to: (key: string, value: string) => unknown): Config {
  return Object.fromEntries(Object.entries(config).map(([key, value]) => [key, to(key, value)])) as Config;
}

/** Applies changes to the last valid document, and writes the text again. */
export function withChanges(draft: Draft, changes: Document): Draft {
  const document = { ...draft.document, ...changes };
  const masked = Object.fromEntries(
    Object.entries(document.config ?? {}).filter(
      ([key, value]) => isHidden(value) || (!draft.revealed && isSecret(key, value)),
    ),
  );
  const config = document.config && { ...document.config, ...mapConfig(masked, () => HIDDEN) };
  return { ...draft, document, masked, text: toYaml({ ...document, config }), error: "" };
}

export function draftOf(loaded: Document): Draft {
  return withChanges({ loaded, document: loaded, text: "", error: "", revealed: false, masked: {}, typed: [] }, {});
}

/** Whether revealing would show anything. The server never returns a key for which `isHidden` is true. */
export function hasSecrets({ document }: Draft): boolean {
  return Object.entries(document.config ?? {}).some(([key, value]) => !isHidden(value) && isSecret(key, value));
}

/** The keys for the form, in which a masked secret looks like one that the server hides. */
export function formConfig({ document, masked, typed }: Draft): Config {
  return mapConfig(document.config ?? {}, (key, value) => (masked[key] === value && !typed.includes(key)) || value);
}

export function withFormConfig(draft: Draft, edited: Config): Draft {
  const before = draft.document.config ?? {};
  const config = mapConfig(edited, (key, value) => (isHidden(value) ? before[key] : value));
  const typed = Object.keys(config).filter((key) => config[key] !== before[key] || draft.typed.includes(key));
  return withChanges({ ...draft, typed }, { config });
}

function isMapOf(value: unknown, check: (item: unknown) => boolean): boolean {
  return typeof value === "object" && value !== null && !Array.isArray(value) && Object.values(value).every(check);
}

function unmask({ masked, loaded }: Draft, key: string, value: string): string {
  const secret = masked[key];
  // As text, the API's own placeholder would become the new secret.
  if (secret !== undefined && (value === HIDDEN || (value === "true" && isHidden(secret)))) {
    return secret;
  }
  if (value.includes(HIDDEN) && value !== loaded.config?.[key] && (secret !== undefined || value === HIDDEN)) {
    throw new Error(`${key} needs its whole value instead of ${HIDDEN}`);
  }
  return value;
}

/** Configuration values are strings, and are kept as typed: 1.10 does not become 1.1. */
function parseDocument(text: string, draft: Draft): Document {
  const typed: unknown = parse(text);
  if (!isMapOf(typed, () => true)) {
    throw new Error("The document must be a map of fields");
  }
  const document = typed as Document;
  const literal = parse(text, { schema: "failsafe" }) as Document;
  const isConfig = (value: unknown): boolean => isMapOf(value, (item) => typeof item === "string");
  if (document.config && !isConfig(literal.config)) {
    throw new Error("config must be a map of keys to text");
  }
  if (document.devices && !isMapOf(literal.devices, isConfig)) {
    throw new Error("devices must be a map of names to options");
  }
  for (const field of ["description", "config", "devices"].filter((name) => document[name] != null)) {
    document[field] = literal[field];
  }
  document.config &&= mapConfig(document.config, (key, value) => unmask(draft, key, value));
  return document;
}

export function withText(draft: Draft, text: string): Draft {
  try {
    return { ...draft, text, document: parseDocument(text, draft), error: "" };
  } catch (error) {
    // The parser's excerpt would make the notice cover the text that it quotes.
    return { ...draft, text, error: messageOf(error).replace(/:\n.*/s, "") };
  }
}

export function isUnsaved(draft?: Draft): boolean {
  return draft !== undefined && (draft.error !== "" || toYaml(draft.document) !== toYaml(draft.loaded));
}

export function validDocument(draft?: Draft): Document {
  if (!draft || draft.error) {
    throw new Error(draft ? `The YAML is invalid: ${draft.error}` : "Nothing is loaded yet");
  }
  return draft.document;
}

export function differBeyondVolatile(a: Document, b: Document): boolean {
  const text = ({ config = {}, ...rest }: Document): string =>
    stringify(
      { ...rest, config: Object.fromEntries(Object.entries(config).filter(([key]) => !key.startsWith("volatile."))) },
      { sortMapEntries: true },
    );
  return text(a) !== text(b);
}

/** The server changes volatile keys at each start. Those that the user has not edited get their current values. */
export function withCurrentVolatile(loaded: Document, edited: Document, current: Document): Document {
  const [before = {}, after = {}, now = {}] = [loaded.config, edited.config, current.config];
  const follows = (key: string): boolean => key.startsWith("volatile.") && before[key] === after[key];
  const entries = [
    ...Object.entries(after).filter(([key]) => !follows(key)),
    ...Object.entries(now).filter(([key]) => follows(key)),
  ];
  return edited.config ? { ...edited, config: Object.fromEntries(entries) } : edited;
}
