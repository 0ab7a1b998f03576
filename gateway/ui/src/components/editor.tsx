/** Edits an API object as a form and as YAML, side by side. Saving sends If-Match, so no other change is lost. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { parse, stringify } from "yaml";

import { ApiError, change, getTagged, messageOf } from "../data/api";
import { isHidden, keyGroups, useKeyTables } from "../data/keys";
import type { Config, Devices } from "../data/types";
import { Notice } from "./basics";
import { Dialog, Field, openDialog } from "./dialog";
import { Action, notify } from "./feedback";
import { DevicesForm, type Inherited, KeyForm } from "./key_form";
import { Writable, useWritable } from "./writable";

interface Document {
  description?: string;
  config?: Config;
  devices?: Devices;
  [field: string]: unknown;
}

export interface Editable {
  url: string;
  /** The name of the object's key table; empty if it has none. */
  entity: string;
  /** The writable fields. */
  fields: string[];
  inherited?: Inherited;
}

function isMapOf(value: unknown, check: (item: unknown) => boolean): boolean {
  return typeof value === "object" && value !== null && !Array.isArray(value) && Object.values(value).every(check);
}

/** Configuration values are strings, and are kept as typed: 1.10 does not become 1.1. */
function parseDocument(text: string, loaded: Document): Document {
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
  // As text, the placeholder of a hidden value would become the new secret.
  for (const [key, value] of Object.entries(loaded.config ?? {})) {
    if (isHidden(value) && document.config?.[key] === "true") {
      document.config[key] = value;
    }
  }
  return document;
}

function useEditor({
  url,
  entity,
  fields,
  inherited,
}: Editable): [JSX.Element, () => Promise<void>, () => Promise<void>] {
  const tables = useKeyTables();
  const writable = useWritable();
  const [state, setState] = useState<{
    loaded: Document;
    document: Document;
    text: string;
    etag: string;
    error: string;
  }>();
  const [loadError, setLoadError] = useState("");
  const load = async (): Promise<void> => {
    const { value, etag } = await getTagged<Document>(url);
    const document = Object.fromEntries(fields.map((field) => [field, value[field]]));
    setState({ loaded: document, document, text: stringify(document, { lineWidth: 0 }), etag, error: "" });
  };
  useEffect(() => void load().catch((error: unknown) => setLoadError(messageOf(error))), [url]);
  if (!state) {
    const pending = loadError ? <Notice>{loadError}</Notice> : <p class="loading">Loading…</p>;
    return [pending, () => Promise.reject(new Error("Nothing is loaded yet")), load];
  }

  const { document } = state;
  const edit = (changes: Document): void => {
    const changed = { ...document, ...changes };
    setState({ ...state, document: changed, text: stringify(changed, { lineWidth: 0 }), error: "" });
  };
  const editText = (text: string): void => {
    try {
      setState({ ...state, text, document: parseDocument(text, state.loaded), error: "" });
    } catch (error) {
      setState({ ...state, text, error: messageOf(error) });
    }
  };
  const save = async (): Promise<void> => {
    if (state.error) {
      throw new Error(`The YAML is invalid: ${state.error}`);
    }
    await change("PUT", url, document, state.etag).catch((error: unknown) => {
      const stale = error instanceof ApiError && error.status === 412;
      throw stale ? new Error("Not saved: another change was made meanwhile. Reload, and edit again.") : error;
    });
  };
  const form = !writable ? (
    <div class="yaml">
      <textarea aria-label="YAML" readOnly wrap="off" rows={state.text.split("\n").length} value={state.text} />
    </div>
  ) : (
    <div class="editor">
      <div>
        {fields.includes("description") && (
          <Field
            label="Description"
            value={document.description ?? ""}
            onChange={(text) => edit({ description: text })}
          />
        )}
        {fields.includes("config") && fields.length > 1 && <h3>Keys</h3>}
        {fields.includes("config") && (
          <KeyForm
            groups={keyGroups(tables, entity)}
            config={document.config ?? {}}
            inherited={inherited}
            onChange={(config) => edit({ config })}
          />
        )}
        {fields.includes("devices") && <h3>Devices</h3>}
        {fields.includes("devices") && (
          <DevicesForm tables={tables} devices={document.devices ?? {}} onChange={(devices) => edit({ devices })} />
        )}
      </div>
      <div class="yaml">
        <textarea
          aria-label="YAML"
          spellcheck={false}
          wrap="off"
          value={state.text}
          onInput={(event) => editText(event.currentTarget.value)}
        />
        {state.error && <Notice>{state.error}</Notice>}
      </div>
    </div>
  );
  return [form, save, load];
}

export function InlineEditor(props: Editable & { title: string; children?: ComponentChildren }): JSX.Element {
  const [form, save, load] = useEditor(props);
  return (
    <section class="card" aria-label={props.title}>
      <header>
        <h2>{props.title}</h2>
        <div class="actions">
          {props.children}
          <Action run={load}>Reload</Action>
          <Action
            primary
            run={() =>
              save()
                .then(load)
                .then(() => notify("Saved"))
            }
          >
            Save
          </Action>
        </div>
      </header>
      {form}
    </section>
  );
}

function EditorDialog(props: Editable & { what: string }): JSX.Element {
  const [form, save] = useEditor(props);
  const writable = useWritable();
  return (
    <Dialog title={`${writable ? "Edit" : "View"} ${props.what}`} wide submit={writable ? save : undefined}>
      {form}
    </Dialog>
  );
}

export function EditButton(props: Editable & { what: string }): JSX.Element {
  const writable = useWritable();
  const dialog = (
    <Writable value={writable}>
      <EditorDialog {...props} />
    </Writable>
  );
  return <button onClick={() => openDialog(dialog)}>{writable ? "Edit" : "View"}</button>;
}
