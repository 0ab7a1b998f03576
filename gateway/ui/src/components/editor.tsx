/** Edits an API object as a form and as YAML, side by side. Saving sends If-Match, so no other change is lost. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { parse, stringify } from "yaml";

import { ApiError, change, getTagged, messageOf } from "../data/api";
import { isHidden, keyGroups, useKeyTables } from "../data/keys";
import { isClustered, isDown, members } from "../data/session";
import type { Config, Devices } from "../data/types";
import { useUnsaved } from "../data/unsaved";
import { Notice } from "./basics";
import { Dialog, openDialog } from "./dialog";
import { Action, notify } from "./feedback";
import { useFormError } from "./form_errors";
import { DevicesForm, type Inherited, type InheritedDevices, KeyForm } from "./key_form";
import { ListForm, type ListSpec, type Row, ValueField, type ValueSpec } from "./list_form";
import { Writable, useWritable } from "./writable";

/** The forms of the API's fields. Configuration keys, devices and lists have their own. */
const VALUES: Record<string, ValueSpec> = {
  description: { label: "Description" },
  profiles: { label: "Profiles", kind: "words", hint: "Later ones override earlier ones.", names: ["profile"] },
  ephemeral: { label: "Delete it when it stops", kind: "flag" },
  public: { label: "Public", kind: "flag" },
  auto_update: { label: "Update it automatically", kind: "flag" },
  failure_domain: { label: "Failure domain" },
  groups: { label: "Groups", kind: "words", names: ["group"] },
  members: { label: "Members", kind: "words", names: ["member"] },
  roles: { label: "Roles", kind: "words", hint: "The cluster assigns the database roles itself.", names: ["role"] },
  restricted: { label: "Restricted to projects", kind: "flag" },
  projects: { label: "Projects", kind: "words", names: ["project"] },
};

export interface Document {
  description?: string;
  config?: Config;
  devices?: Devices;
  [field: string]: unknown;
}

interface Shape {
  /** The name of the object's key table; empty if it has none. */
  entity: string;
  /** The writable fields. */
  fields: string[];
  /** The forms of fields that only this kind of object has. */
  values?: Record<string, ValueSpec>;
  lists?: Record<string, ListSpec>;
  inherited?: Inherited;
  inheritedDevices?: InheritedDevices;
  /** Whether the form has only the keys with a value on each member, or only the others. By default it has all. */
  memberKeys?: boolean;
}

export type Editable = Shape & {
  url: string;
  /** Keys that the server returns, but that must not appear on the screen. */
  secrets?: RegExp;
};

interface Draft {
  loaded: Document;
  document: Document;
  text: string;
  /** Why the text is invalid. */
  error: string;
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

function toYaml(document: Document): string {
  return stringify(document, { lineWidth: 0 });
}

function draftOf(document: Document): Draft {
  return { loaded: document, document, text: toYaml(document), error: "" };
}

function isUnsaved(draft?: Draft): boolean {
  return draft !== undefined && draft.text !== toYaml(draft.loaded);
}

function validDocument(draft?: Draft): Document {
  if (!draft || draft.error) {
    throw new Error(draft ? `The YAML is invalid: ${draft.error}` : "Nothing is loaded yet");
  }
  return draft.document;
}

function DraftForm(props: { shape: Shape; draft: Draft; onChange: (draft: Draft) => void }): JSX.Element {
  const { shape, draft, onChange } = props;
  const { entity, fields, lists = {} } = shape;
  const { document } = draft;
  const tables = useKeyTables();
  if (!useWritable()) {
    return (
      <div class="yaml">
        <textarea aria-label="YAML" readOnly wrap="off" rows={draft.text.split("\n").length} value={draft.text} />
      </div>
    );
  }
  const edit = (changes: Document): void => {
    const changed = { ...document, ...changes };
    onChange({ ...draft, document: changed, text: toYaml(changed), error: "" });
  };
  const editText = (text: string): void => {
    try {
      onChange({ ...draft, text, document: parseDocument(text, draft.loaded), error: "" });
    } catch (error) {
      onChange({ ...draft, text, error: messageOf(error) });
    }
  };
  const groups = keyGroups(tables, entity);
  const omitted = groups
    .flatMap(([, keys]) => keys)
    .filter(({ scope }) => shape.memberKeys === (scope !== "local"))
    .map(({ name }) => name);
  const formOf = (name: string): JSX.Element | undefined => {
    const [value, list, spec] = [document[name], lists[name], shape.values?.[name] ?? VALUES[name]];
    const set = (changed: unknown): void => edit({ [name]: changed });
    if (list) {
      const rows = Array.isArray(value) ? (value as (Row | null)[]).map((row) => row ?? {}) : [];
      return <ListForm key={name} spec={list} rows={rows} onChange={set} />;
    }
    return spec && <ValueField key={name} names={[name]} {...spec} value={value} onChange={set} />;
  };
  return (
    <div class="editor">
      {/* An edit in the form would replace the text, whose changes the form does not have. */}
      <fieldset disabled={draft.error !== ""}>
        {fields.map(formOf)}
        {fields.includes("config") && fields.length > 1 && <h3>Keys</h3>}
        {fields.includes("config") && (
          <KeyForm
            omitted={omitted}
            groups={groups}
            config={document.config ?? {}}
            inherited={shape.inherited}
            onChange={(config) => edit({ config })}
          />
        )}
        {fields.includes("devices") && <h3>Devices</h3>}
        {fields.includes("devices") && (
          <DevicesForm
            tables={tables}
            devices={document.devices ?? {}}
            inherited={shape.inheritedDevices}
            onChange={(devices) => edit({ devices })}
          />
        )}
      </fieldset>
      <div class="yaml">
        <textarea
          aria-label="YAML"
          spellcheck={false}
          wrap="off"
          value={draft.text}
          onInput={(event) => editText(event.currentTarget.value)}
        />
        {draft.error && (
          <Notice>
            <span>{draft.error}</span>
            <button type="button" onClick={() => edit({})}>
              Back to the last valid text
            </button>
          </Notice>
        )}
      </div>
    </div>
  );
}

function withoutVolatile({ config = {}, ...rest }: Document): string {
  return stringify(
    { ...rest, config: Object.fromEntries(Object.entries(config).filter(([key]) => !key.startsWith("volatile."))) },
    { sortMapEntries: true },
  );
}

/** The server changes volatile keys at each start. Those that the user has not edited get their current values. */
function withCurrentVolatile(loaded: Document, edited: Document, current: Document): Document {
  const [before = {}, after = {}, now = {}] = [loaded.config, edited.config, current.config];
  const follows = (key: string): boolean => key.startsWith("volatile.") && before[key] === after[key];
  const entries = [
    ...Object.entries(after).filter(([key]) => !follows(key)),
    ...Object.entries(now).filter(([key]) => follows(key)),
  ];
  return edited.config ? { ...edited, config: Object.fromEntries(entries) } : edited;
}

/** Replaces the values of the matching keys. */
function mapKeys(document: Document, keys: RegExp | undefined, to: (key: string, value: string) => unknown): Document {
  const entries = Object.entries(document.config ?? {}).map(([key, value]) => [
    key,
    keys?.test(key) ? to(key, value) : value,
  ]);
  return document.config ? { ...document, config: Object.fromEntries(entries) as Config } : document;
}

interface Editor {
  form: JSX.Element;
  unsaved: boolean;
  save: () => Promise<void>;
  load: () => Promise<void>;
}

function useEditor({ url, secrets, ...shape }: Editable): Editor {
  // The effect runs only after a frame, in which the draft of the former URL must not accept edits.
  const [kept, setKept] = useState<{ url: string; draft?: Draft }>();
  const draft = kept?.url === url ? kept.draft : undefined;
  const setDraft = (next?: Draft): void => setKept({ url, draft: next });
  const [loadError, setLoadError] = useState("");
  const read = async (): Promise<[shown: Document, etag: string, stored: Document]> => {
    const { value, etag } = await getTagged<Document>(url);
    const stored = Object.fromEntries(shape.fields.map((field) => [field, value[field]]));
    return [mapKeys(stored, secrets, () => true), etag, stored];
  };
  const load = async (): Promise<void> => setDraft(draftOf((await read())[0]));
  useEffect(() => {
    let wanted = true;
    setDraft(undefined);
    setLoadError("");
    read().then(
      ([document]) => wanted && setDraft(draftOf(document)),
      (error: unknown) => wanted && setLoadError(messageOf(error)),
    );
    return () => (wanted = false);
  }, [url]);
  const save = async (): Promise<void> => {
    const conflict = new Error("Not saved: another change was made meanwhile. Reload, and edit again.");
    const shown = validDocument(draft);
    const loaded = draft?.loaded ?? {};
    const [current, etag, stored] = await read();
    const edited = mapKeys(shown, secrets, (key, value) => (isHidden(value) ? stored.config?.[key] : value));
    if (withoutVolatile(current) !== withoutVolatile(loaded)) {
      throw conflict;
    }
    await change("PUT", url, withCurrentVolatile(loaded, edited, current), { "If-Match": etag }).catch(
      (error: unknown) => {
        throw error instanceof ApiError && error.status === 412 ? conflict : error;
      },
    );
  };
  const pending = loadError ? <Notice>{loadError}</Notice> : <p class="loading">Loading…</p>;
  const form = draft ? <DraftForm shape={shape} draft={draft} onChange={setDraft} /> : pending;
  return { form, unsaved: isUnsaved(draft), save, load };
}

export function InlineEditor(props: Editable & { title: string }): JSX.Element {
  const { form, unsaved, save, load } = useEditor(props);
  const [error, setError] = useState("");
  const [withErrors, generalError] = useFormError(error);
  useUnsaved(unsaved);
  const attempt = (work: () => Promise<void>): Promise<void> => {
    setError("");
    return work().catch((failure: unknown) => setError(messageOf(failure)));
  };
  const saveAndLoad = async (): Promise<void> => {
    await save();
    await load();
    notify("Saved");
  };
  return (
    <section class="card" aria-label={props.title}>
      <header>
        <h2>{props.title}</h2>
        <div class="actions">
          <Action run={() => attempt(load)}>{unsaved ? "Discard and reload" : "Reload"}</Action>
          <Action primary run={() => attempt(saveAndLoad)}>
            Save
          </Action>
        </div>
      </header>
      {generalError && <Notice>{generalError}</Notice>}
      {withErrors(form)}
    </section>
  );
}

type EditProps = Editable & {
  what: string;
  /** For an object with keys that differ between members: its URL on one of them. */
  memberUrl?: (member: string) => string;
};

function EditorDialog({ what, memberUrl, ...props }: EditProps): JSX.Element {
  const [member, setMember] = useState("");
  const perMember = memberUrl && isClustered();
  const own = perMember && member ? { url: memberUrl(member), fields: ["config"] } : {};
  const { form, unsaved, save } = useEditor({ ...props, ...own, memberKeys: perMember ? member !== "" : undefined });
  const writable = useWritable();
  return (
    <Dialog title={`${writable ? "Edit" : "View"} ${what}`} wide unsaved={unsaved} submit={writable ? save : undefined}>
      {perMember && (
        <select
          aria-label="Values"
          disabled={unsaved}
          value={member}
          onInput={(event) => setMember(event.currentTarget.value)}
        >
          <option value="">Values of the whole cluster</option>
          {members.value.map((one) => (
            <option key={one.server_name} value={one.server_name} disabled={isDown(one)}>
              Values of {one.server_name}
            </option>
          ))}
        </select>
      )}
      {form}
    </Dialog>
  );
}

export function EditButton(props: EditProps): JSX.Element {
  const writable = useWritable();
  const dialog = (
    <Writable value={writable}>
      <EditorDialog {...props} />
    </Writable>
  );
  return <button onClick={() => openDialog(dialog)}>{writable ? "Edit" : "View"}</button>;
}

type Creatable = Shape & { kind: string; initial?: Document; create: (document: Document) => Promise<unknown> };

function CreateDialog({ kind, initial = {}, create, ...shape }: Creatable): JSX.Element {
  const [draft, setDraft] = useState(() => draftOf(initial));
  return (
    <Dialog
      title={`Create ${kind}`}
      button="Create"
      wide
      unsaved={isUnsaved(draft)}
      submit={async () => create(validDocument(draft))}
    >
      <DraftForm shape={shape} draft={draft} onChange={setDraft} />
    </Dialog>
  );
}

/** Creates an object with the same forms that edit it. */
export function NewButton(props: Creatable): JSX.Element | null {
  return useWritable() ? (
    <button class="primary" onClick={() => openDialog(<CreateDialog {...props} />)}>
      Create {props.kind}
    </button>
  ) : null;
}
